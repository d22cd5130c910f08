/** The panel of the chosen step. */

import { type ReactNode, useState } from "react"
import type { WorkflowNode } from "../../api"
import { say } from "../../parts/basics"
import { StepFindings } from "../../parts/Findings"
import { withStep } from "./drawing"
import { useEditing } from "./editing"
import { isAtField, StepFields } from "./fields/StepFields"
import { Source } from "./importing/Source"
import { Panel } from "./Panel"
import { StepResult } from "./running/StepResult"
import { About } from "./steps/About"
import { schemaOfStep } from "./steps/schemas"

interface StepFormProps {
  node: WorkflowNode
  /** Gives false where it was refused. */
  onRename: (id: string) => Promise<boolean>
  onRemove: () => void
  edges: ReactNode
}

export function StepForm({ node, onRename, onRemove, edges }: StepFormProps) {
  const { drawing, level, types, schemas, verdict, change } = useEditing()
  const isTaken = (id: string) => drawing.steps.some((step) => step.id === id)
  const onChange = (next: WorkflowNode) => change(`step ${node.id}`, (before) => withStep(before, next))
  const [id, setId] = useState(node.id)
  const [known, setKnown] = useState(node.id)
  if (node.id !== known) {
    setKnown(node.id)
    setId(node.id)
  }
  const hasInput = drawing.edges.some(({ target }) => target === node.id)
  const schema = schemaOfStep(schemas, level, node, hasInput)
  const wanted = id.trim()
  const isFree = wanted === node.id || (!!wanted && !isTaken(wanted))
  const rename = async () => {
    if (wanted === node.id) return setId(wanted)
    if (!isFree)
      say(`${node.id} keeps its id: ${wanted ? `another step is called ${wanted}` : "it needs one"}.`)
    if (!isFree || !(await onRename(wanted))) setId(node.id)
  }
  const faults = [...(verdict?.faults ?? []), ...(verdict?.obstacles ?? [])].filter(
    ({ step }) => step === node.id,
  )
  const told = {
    faults: faults.filter((fault) => !isAtField(fault, schema, schemas.policy)),
    warnings: verdict?.warnings ?? [],
  }
  return (
    <Panel title={node.id} onRemove={onRemove}>
      <StepFindings verdict={told} step={node.id} />
      <About node={node} onChange={onChange} />
      <Source node={node} />
      <div className="named">
        <div className="field">
          <label htmlFor="step-id">Id</label>
          <input
            id="step-id"
            title="Expressions that name it follow: node.<id>"
            value={id}
            aria-invalid={!isFree}
            onChange={(event) => setId(event.target.value)}
            onKeyDown={(event) => event.key === "Enter" && event.currentTarget.blur()}
            onBlur={() => void rename()}
          />
          {!isFree && (
            <small className="bad">{wanted ? "Another step has this id." : "A step needs an id."}</small>
          )}
        </div>
        <div className="field">
          <label htmlFor="step-type">Type</label>
          <select
            id="step-type"
            value={node.type ?? ""}
            onChange={({ target }) => onChange({ ...node, type: target.value })}
          >
            {!types.some(({ name }) => name === node.type) && (
              <option value={node.type ?? ""}>{node.type || "not given"}</option>
            )}
            {types.map(({ name }) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        </div>
      </div>
      <StepFields node={node} schema={schema} faults={faults} onChange={onChange} />
      {edges}
      <StepResult step={node.id} />
    </Panel>
  )
}
