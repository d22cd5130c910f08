/** Shows the latest heartbeats of a running step. */

import { Collapsible, More } from "../../components/basics"
import { JsonView } from "../../components/JsonView"
import { formatTime, formatUtcTime } from "../../format"
import type { IterationHeartbeat } from "./heartbeats"

const ITERATIONS_MAX = 20

export function StepProgress({ heartbeats }: { heartbeats: IterationHeartbeat[] }) {
  if (!heartbeats.length) return null
  return (
    <Collapsible title="Progress" open>
      {heartbeats.slice(0, ITERATIONS_MAX).map(({ key, at, details }) => (
        <div key={key}>
          <p className="hint">
            {heartbeats.length > 1 && `${key}: `}Heartbeat at{" "}
            <time title={formatUtcTime(at)}>{formatTime(at)}</time>
          </p>
          {details !== null && <JsonView value={details} name={`heartbeat of ${key}`} />}
        </div>
      ))}
      <More left={heartbeats.length - ITERATIONS_MAX} of="iteration" />
    </Collapsible>
  )
}
