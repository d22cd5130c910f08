/** Values of a moment: what has changed is marked, and each leads to its origin. */

import type { Json } from "../../../api"
import { JsonView } from "../../../parts/JsonView"
import type { Trace } from "../../../parts/traced"
import type { Moment, Sought } from "./shapes"
import { changesIn } from "./told"

/** For the values that the expression `name` gives to `step`, or to the round of the moment. */
export function traceOf(
  moment: Moment,
  name: string,
  onOrigin: (sought: Sought) => void,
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
export function Holdings({ moment, onOrigin }: { moment: Moment; onOrigin: (sought: Sought) => void }) {
  const part = (title: string, name: string, value: Json, isNamed = true) => (
    <section key={name}>
      <h3>
        {title} at event {moment.at}
      </h3>
      <JsonView value={value} name={name} trace={isNamed ? traceOf(moment, name, onOrigin) : undefined} />
    </section>
  )
  const isSome = (value: object) => Object.keys(value).length > 0
  return (
    <div className="columns">
      {part("Inputs", "inputs", moment.inputs)}
      {moment.path.length > 0 && part(`Item of round ${moment.path.join(".")}`, "item", moment.item)}
      {isSome(moment.variables) && part("Variables", "variables", moment.variables)}
      {Object.entries(moment.state ?? {}).map(([name, value]) =>
        part(name[0].toUpperCase() + name.slice(1), name, value, name === "context"),
      )}
      {isSome(moment.signals) && part("Unread signals", "signals", moment.signals, false)}
      {moment.finished_at && part("Result", "result", moment.final_output, false)}
      {!!moment.unknown?.length && (
        <p className="hint">Not known at this event: {moment.unknown.join(", ")}</p>
      )}
    </div>
  )
}
