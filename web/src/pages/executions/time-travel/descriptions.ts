/** Pure functions that describe value changes and time travel errors. */

import type { Problem } from "../../../api"
import { brief, count } from "../../../format"
import { canonicalExpression } from "../../../components/valueTrace"
import { isWithin } from "./navigation"
import type { ValueChange, StateAtEvent } from "./types"

/** Format a value change, such as "12 → -3". */
export const describeValueChange = ({ before, after }: ValueChange, width = 24) =>
  before === undefined
    ? `= ${brief(after, 2 * width)}`
    : `${brief(before, width)} → ${after === undefined ? "removed" : brief(after, width)}`

/** Return the changes that are visible from the iteration `path`, keyed by name. */
export const changesIn = ({ changed }: StateAtEvent, path: number[]) =>
  new Map(
    changed.filter((one) => isWithin(path, one.path)).map((one) => [canonicalExpression(one.name), one]),
  )

function describeRecordingRange(last: number, exactUntil: number | null | undefined): string {
  if (exactUntil) return `The replay differs from the history, starting at event ${count(exactUntil)}`
  return last ? `The recording ends at event ${count(last)}` : "This execution has no recording"
}

/** Explain in one line why the state at an event is unavailable. */
export function describeTimeTravelProblem(
  { code, status, fields, message, advice }: Problem,
  isRetrying: boolean,
): string {
  if (code === "not_recorded")
    return `${describeRecordingRange(Number(fields.last_event ?? 0), fields.exact_until as number | null)}. Steps show their status from the history, and their latest values.`
  if (status === 429)
    return isRetrying
      ? "The cluster is busy. Retrying…"
      : "The cluster is busy with other time travel requests."
  return `${message.replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, ".")} ${advice}`
}
