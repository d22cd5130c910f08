/** Values of a moment: what has changed is marked, and each leads to its origin. */

import type { Json } from "../../../api"
import { JsonView } from "../../../components/JsonView"
import type { Trace } from "../../../components/valueTrace"
import type { StateAtEvent, LineageQuery } from "./types"
import { changesIn } from "./descriptions"

/** For the values that the expression `name` gives to `step`, or to the round of the moment. */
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

/** What the execution as a whole had. */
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
