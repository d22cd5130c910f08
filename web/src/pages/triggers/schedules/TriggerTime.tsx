/** Shows a time of a trigger in the reader's time zone, with the time in the schedule's zone beside it. */

import { browserTimeZone } from "../../../components/timeZones"
import { triggerKindOf } from "../../../triggers/useWorkflowTriggers"
import { readerTime, scheduleTime } from "./dates"
import { type Schedule, zoneOf } from "./types"

/** Return the time zone of a schedule. Other triggers have none. */
export const clockZoneOf = (trigger: Schedule) =>
  triggerKindOf(trigger.definition.when) === "schedule" ? zoneOf(trigger) : undefined

export function TriggerTime({ time, zone }: { time: string; zone: string | undefined }) {
  const other = zone && scheduleTime(time, zone)
  return (
    <time dateTime={time} title={`${readerTime(time)} ${browserTimeZone()}${other ? ` (${other})` : ""}`}>
      {readerTime(time)}
      {other && <span className="other-zone"> ({other})</span>}
    </time>
  )
}
