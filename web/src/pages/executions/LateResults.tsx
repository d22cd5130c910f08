/** Shows the outcomes of a step's writes that arrived after their worker was declared lost. */

import type { Step } from "../../api"
import { Collapsible, More } from "../../components/basics"
import { JsonView } from "../../components/JsonView"
import { formatTime, formatUtcTime } from "../../format"
import { keyOf } from "./replay"
import { isWithin } from "./time-travel/navigation"

const ITERATIONS_MAX = 20

export function LateResults({
  steps = [],
  step,
  path = [],
}: {
  steps?: Step[]
  step: string
  path?: number[]
}) {
  const found = steps.flatMap((one) =>
    one.late_result && one.id === step && isWithin(one.path, path)
      ? { ...one.late_result, key: keyOf(one.id, one.path) }
      : [],
  )
  if (!found.length) return null
  return (
    <Collapsible title="Late result" open>
      {found.slice(0, ITERATIONS_MAX).map(({ key, at, result, error, used }) => (
        <div key={key}>
          <p className="hint">
            At <time title={formatUtcTime(at)}>{formatTime(at)}</time>, the lost worker reported on {key}:{" "}
            {error ?? "it succeeded."}
          </p>
          {error === null && !used && (
            <p className="hint">
              It was not used. If the write was sent again, it may have taken effect twice.
            </p>
          )}
          {error === null && <JsonView value={result} name={`late result of ${key}`} />}
        </div>
      ))}
      <More left={found.length - ITERATIONS_MAX} of="iteration" />
    </Collapsible>
  )
}
