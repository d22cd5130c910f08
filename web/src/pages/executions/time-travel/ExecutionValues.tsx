/** Shows an execution's values at an event. Changes are highlighted, and values link to their lineage. */

import type { Json } from "../../../api"
import { JsonView } from "../../../components/JsonView"
import type { Trace } from "../../../components/valueTrace"
import type { StateAtEvent, LineageQuery } from "./types"
import { changesIn } from "./descriptions"

/** Build the trace for the expression `name`, as seen by `step` or, without one, by the selected loop iteration. */
export function traceOf(
  stateAtEvent: StateAtEvent,
  name: string,
  onOrigin: (lineageQuery: LineageQuery) => void,
  step?: string,
): Trace {
  const path = (step && stateAtEvent.step_values?.path) || stateAtEvent.path
  return {
    name,
    changes: changesIn(stateAtEvent, path),
    onTrace: (expression) =>
      onOrigin({ execution: stateAtEvent.id, expression, at: stateAtEvent.at, path, step }),
  }
}

/** Shows the execution-wide values at an event, such as inputs, variables and signals. */
export function ExecutionValues({
  stateAtEvent,
  onOrigin,
}: {
  stateAtEvent: StateAtEvent
  onOrigin: (lineageQuery: LineageQuery) => void
}) {
  const part = (title: string, name: string, value: Json, isNamed = true) => (
    <section key={name}>
      <h3>
        {title} at event {stateAtEvent.at}
      </h3>
      <JsonView
        value={value}
        name={name}
        trace={isNamed ? traceOf(stateAtEvent, name, onOrigin) : undefined}
      />
    </section>
  )
  const hasEntries = (value: object) => Object.keys(value).length > 0
  return (
    <div className="columns">
      {part("Inputs", "inputs", stateAtEvent.inputs)}
      {stateAtEvent.path.length > 0 &&
        part(`Item of iteration ${stateAtEvent.path.join(".")}`, "item", stateAtEvent.item)}
      {hasEntries(stateAtEvent.variables) && part("Variables", "variables", stateAtEvent.variables)}
      {Object.entries(stateAtEvent.state ?? {}).map(([name, value]) =>
        part(name[0].toUpperCase() + name.slice(1), name, value, name === "context"),
      )}
      {hasEntries(stateAtEvent.signals) && part("Unread signals", "signals", stateAtEvent.signals, false)}
      {stateAtEvent.finished_at && part("Result", "result", stateAtEvent.final_output, false)}
      {!!stateAtEvent.unknown?.length && (
        <p className="hint">Not available at this event: {stateAtEvent.unknown.join(", ")}</p>
      )}
    </div>
  )
}
