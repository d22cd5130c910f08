/** The properties panel of the selected step. */

import { type ReactNode, useState } from "react"
import type { WorkflowNode } from "../../api"
import { showToast } from "../../components/basics"
import { StepFindings } from "../../components/Findings"
import { withStep } from "./editorGraph"
import { useEditor } from "./editorContext"
import { isShownAtField, StepFields } from "./fields/StepFields"
import { ImportedSource } from "./importers/ImportedSource"
import { Panel } from "./Panel"
import { StepResult } from "./test-runs/StepResult"
import { StepTypeHelp } from "./steps/StepTypeHelp"
import { schemaOfStep } from "./steps/schemas"

interface StepFormProps {
  node: WorkflowNode
  /** Renames the step. Resolves to false if the rename was rejected. */
  onRename: (id: string) => Promise<boolean>
  onRemove: () => void
  edges: ReactNode
}

export function StepForm({ node, onRename, onRemove, edges }: StepFormProps) {
  const { graph, level, types, schemas, verdict, change } = useEditor()
  const isTaken = (id: string) => graph.steps.some((step) => step.id === id)
  const onChange = (next: WorkflowNode) => change(`step ${node.id}`, (before) => withStep(before, next))
  const [id, setId] = useState(node.id)
  const [previousId, setPreviousId] = useState(node.id)
  if (node.id !== previousId) {
    setPreviousId(node.id)
    setId(node.id)
  }
  const hasInput = graph.edges.some(({ target }) => target === node.id)
  const schema = schemaOfStep(schemas, level, node, hasInput)
  const requestedId = id.trim()
  const isFree = requestedId === node.id || (!!requestedId && !isTaken(requestedId))
  const rename = async () => {
    if (requestedId === node.id) return setId(requestedId)
    if (!isFree)
      showToast(
        `${node.id} keeps its id: ${requestedId ? `another step is called ${requestedId}` : "it needs one"}.`,
      )
    if (!isFree || !(await onRename(requestedId))) setId(node.id)
  }
  const errors = [...(verdict?.errors ?? []), ...(verdict?.obstacles ?? [])].filter(
    ({ step }) => step === node.id,
  )
  const generalFindings = {
    errors: errors.filter((error) => !isShownAtField(error, schema, schemas.policy)),
    warnings: verdict?.warnings ?? [],
  }
  return (
    <Panel title={node.id} onRemove={onRemove}>
      <StepFindings verdict={generalFindings} step={node.id} />
      <StepTypeHelp node={node} onChange={onChange} />
      <ImportedSource node={node} />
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
            <small className="bad">{requestedId ? "Another step has this id." : "A step needs an id."}</small>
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
      <StepFields node={node} schema={schema} errors={errors} onChange={onChange} />
      {edges}
      <StepResult step={node.id} />
    </Panel>
  )
}
