/** The panel of the chosen edge. */

import { portsOf } from "../../../graph/layout"
import { type DrawnEdge, drawnStep, edgesOf } from "../drawing"
import { useEditing } from "../editing"
import { Panel } from "../Panel"

export function EdgeForm({ edge }: { edge: DrawnEdge }) {
  const { drawing, level, change } = useEditing()
  const onChange = (port: string) =>
    change("", (before) => {
      const edges = before.edges.map((one) =>
        one.id === edge.id ? { ...one, sourceHandle: port || null, label: port || undefined } : one,
      )
      const steps = before.steps.map((step) =>
        step.id === edge.source
          ? { ...drawnStep(step.data.node, step.position, edgesOf(edges)), selected: step.selected }
          : step,
      )
      return { ...before, steps, edges }
    })
  const onRemove = () =>
    change("", (before) => ({ ...before, edges: before.edges.filter((one) => one.id !== edge.id) }))
  const source = drawing.steps.find(({ id }) => id === edge.source)
  const ports = new Set(source ? portsOf(source.data.node, []) : [])
  if (level === 2) ports.add("error")
  if (edge.sourceHandle) ports.add(edge.sourceHandle)
  return (
    <Panel title={`${edge.source} → ${edge.target}`} onRemove={onRemove}>
      <div className="field">
        <label htmlFor="port">Taken when {edge.source} leaves by</label>
        <select id="port" value={edge.sourceHandle ?? ""} onChange={({ target }) => onChange(target.value)}>
          <option value="">any port, when it has succeeded</option>
          {[...ports].map((port) => (
            <option key={port}>{port}</option>
          ))}
        </select>
        <small>{level === 2 && "error: when it has failed"}</small>
      </div>
    </Panel>
  )
}
