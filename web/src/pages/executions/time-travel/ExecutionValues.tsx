/** Shows an execution's values at an event. Changes are highlighted, and values link to their lineage. */

import type { Json } from "../../../api"
import { JsonView } from "../../../components/JsonView"
import type { Trace } from "../../../components/valueTrace"
import type { StateAtEvent, LineageQuery } from "./types"
import { changesIn } from "./descriptions"

/** Build the trace for the expression `name`, as seen by `step` or, without one, by the selected loop iteration. */
export function traceOf(
  moment: StateAtEvent,
  name: string,
  onOrigin: (sought: LineageQuery) => void,
  step?: string,
): Trace {
  const path = (step && moment.step_values?.path) || moment.path
  return {
    name,
    changes: changesIn(moment, path),
    onAsk: (expression) => onOrigin({ execution: moment.id, expression, at: moment.at, path, step }),
  }
}

/** Shows the execution-wide values at an event, such as inputs, variables and signals. */
export function ExecutionValues({
  moment,
  onOrigin,
}: {
  moment: StateAtEvent
  onOrigin: (sought: LineageQuery) => void
}) {
  const part = (title: string, name: string, value: Json, isNamed = true) => (
    <section key={name}>
      <h3>
        {title} at event {moment.at}
      </h3>
      <JsonView value={value} name={name} trace={isNamed ? traceOf(moment, name, onOrigin) : undefined} />
    </section>
  )
  const hasEntries = (value: object) => Object.keys(value).length > 0
  return (
    <div className="columns">
      {part("Inputs", "inputs", moment.inputs)}
      {moment.path.length > 0 && part(`Item of round ${moment.path.join(".")}`, "item", moment.item)}
      {hasEntries(moment.variables) && part("Variables", "variables", moment.variables)}
      {Object.entries(moment.state ?? {}).map(([name, value]) =>
        part(name[0].toUpperCase() + name.slice(1), name, value, name === "context"),
      )}
      {hasEntries(moment.signals) && part("Unread signals", "signals", moment.signals, false)}
      {moment.finished_at && part("Result", "result", moment.final_output, false)}
      {!!moment.unknown?.length && (
        <p className="hint">Not known at this event: {moment.unknown.join(", ")}</p>
      )}
    </div>
  )
}
