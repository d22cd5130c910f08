/** The properties panel of the selected edge. */

import { Plus } from "lucide-react"
import { isUndoEdge } from "../../../graph/handlers"
import { allPortsOf, bodyPortOf, choosesPort, renderedPortOf, DEFAULT_PORT } from "../../../graph/layout"
import type { EditorEdge } from "../editorGraph"
import { useEditor } from "../editorContext"
import { Panel } from "../Panel"
import { outgoingEdges } from "./graphEdits"
import { pointBelow } from "./Popover"
import { UndoSettings } from "./StepEdges"
import type { CanvasActions } from "./useCanvasActions"

export function EdgeForm({ edge, steps }: { edge: EditorEdge; steps: CanvasActions }) {
  const { graph, level, change } = useEditor()
  const onChange = (port: string) =>
    change("", (before) => ({
      ...before,
      edges: before.edges.map((one) => (one.id === edge.id ? { ...one, sourceHandle: port || null } : one)),
    }))
  const source = graph.steps.find(({ id }) => id === edge.source)?.data.node ?? { id: edge.source }
  const outgoing = outgoingEdges(graph, edge.source)
  const ports = allPortsOf(source, outgoing, level).filter((port) => port !== DEFAULT_PORT)
  const needsPort = choosesPort(
    source,
    outgoing.filter((one) => one !== edge),
    level,
  )
  if (isUndoEdge(edge))
    return (
      <Panel title={`${edge.source} → ${edge.target}`} onRemove={steps.removeSteps}>
        <UndoSettings node={source} />
      </Panel>
    )
  return (
    <Panel title={`${edge.source} → ${edge.target}`} onRemove={steps.removeSteps}>
      <div className="field">
        <label htmlFor="port">Output port of {edge.source}</label>
        <select
          id="port"
          value={renderedPortOf(edge, source, level)}
          aria-invalid={needsPort && !edge.sourceHandle}
          onChange={({ target }) => onChange(target.value)}
        >
          {!needsPort
            ? !bodyPortOf(source, level) && <option value="">Any (the step succeeds)</option>
            : !edge.sourceHandle && <option value="">Select a port</option>}
          {ports.map((port) => (
            <option key={port}>{port}</option>
          ))}
        </select>
        <small>
          {needsPort && "The always port is used whichever port the step chooses. "}
          {level === 2 && "The error port is used when the step fails."}
        </small>
      </div>
      <button onClick={({ currentTarget }) => steps.offer({ into: edge.id }, pointBelow(currentTarget))}>
        <Plus size={13} aria-hidden="true" /> Insert step
      </button>
    </Panel>
  )
}
