/** What a step gets, the fields of its data, and its policy. */

import type { ReactNode } from "react"
import type { Json, WorkflowNode } from "../../../api"
import { Fold } from "../../../parts/basics"
import { JsonField } from "../../../parts/Fields"
import type { Fault } from "../../../parts/useValidation"
import { useEditing } from "../editing"
import { StepMarks } from "../Marks"
import { OtherFields } from "../steps/OtherFields"
import { PolicyForm } from "./PolicyForm"
import { type Schema, SchemaForm } from "./SchemaForm"
import { Sees } from "./Sees"
import { flawsOf } from "./typed"
import { StepValues } from "./values"

interface StepFieldsProps {
  node: WorkflowNode
  schema: Schema | undefined
  /** Those of this step. */
  faults: Fault[]
  onChange: (node: WorkflowNode) => void
  /** Buttons that bring other values. */
  actions?: ReactNode
}

/** Whether it is shown at a field; the others are for the head of the panel. */
export function isAtField(fault: Fault, schema: Schema | undefined, policy: Schema | undefined) {
  const [, part, name] = /^(data|policy)\.(\w+)/.exec(fault.path) ?? []
  return !!name && name !== "label" && !!(part === "data" ? schema : policy)?.properties?.[name]
}

const ESCALATE: Schema = {
  description: "Others may answer too, once some time is over.",
  "x-begins": { after: "48h" },
  required: ["after", "to"],
  properties: {
    after: { type: ["string", "number"], examples: ["48h"] },
    to: { type: "array", items: { type: "string" }, description: "Logins, or groups as `group:NAME`." },
  },
}

/** Of these two the schema says only that they are objects. */
function ofApproval(schema: Schema, choices: Json | undefined): Schema {
  const { form, escalate } = schema.properties ?? {}
  const ports = Array.isArray(choices) ? choices.map(String) : ["approved", "rejected"]
  const properties = {
    ...schema.properties,
    form: { ...form, "x-ports": ports },
    escalate: { ...escalate, anyOf: undefined, type: "object", ...ESCALATE },
  }
  return { ...schema, properties }
}

export function StepFields({ node, schema, faults, onChange, actions }: StepFieldsProps) {
  const { level } = useEditing()
  const ofPolicy = flawsOf(faults, "policy")
  return (
    <StepValues node={node}>
      <Sees actions={actions} />
      {schema ? (
        <SchemaForm
          key={`${level} ${node.type}`}
          schema={node.type === "approval" ? ofApproval(schema, node.data?.choices) : schema}
          value={node.data ?? {}}
          flaws={flawsOf(faults, "data")}
          skip={node.type === "for_each" ? ["label", "subject"] : ["label"]}
          onChange={(data) => onChange({ ...node, data })}
        />
      ) : (
        <JsonField
          label="Data"
          value={node.data}
          onChange={(next) => onChange({ ...node, data: next as Record<string, Json> | undefined })}
          isDefinition
          isStructure
          hint="the fields of this type, in JSON"
        />
      )}
      <OtherFields key={`others ${node.type}`} node={node} onChange={onChange} />
      <Fold
        title={<>Retries, limits, queue {ofPolicy.length > 0 && <small className="bad">look here</small>}</>}
        open={!!node.policy}
      >
        <PolicyForm
          value={node.policy ?? {}}
          flaws={ofPolicy}
          onChange={(policy) => {
            const { policy: _, ...others } = node
            onChange(Object.keys(policy).length ? { ...others, policy } : others)
          }}
        />
      </Fold>
      {level === 2 && <StepMarks node={node} onChange={onChange} />}
    </StepValues>
  )
}
