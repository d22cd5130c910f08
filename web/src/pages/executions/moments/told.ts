/** Moments in words. Pure. */

import type { Problem } from "../../../api"
import { brief, count } from "../../../format"
import { canonical } from "../../../parts/traced"
import { isWithin } from "./stepping"
import type { Change, Moment } from "./shapes"

/** `12 → -3` */
export const toldChange = ({ before, after }: Change, width = 24) =>
  before === undefined
    ? `= ${brief(after, 2 * width)}`
    : `${brief(before, width)} → ${after === undefined ? "gone" : brief(after, width)}`

/** What has changed as the round `path` sees it, by name. */
export const changesIn = ({ changed }: Moment, path: number[]) =>
  new Map(changed.filter((one) => isWithin(path, one.path)).map((one) => [canonical(one.name), one]))

function toldReach(last: number, exactUntil: number | null | undefined): string {
  if (exactUntil)
    return `From event ${count(exactUntil)} on, what is computed differs from the history, so it is not shown`
  return last ? `The recording reaches to event ${count(last)}` : "This execution has no recording"
}

/** Why there is no moment, in one line. */
export function toldProblem({ code, status, fields, message, advice }: Problem, isPassing: boolean): string {
  if (code === "not_recorded")
    return `${toldReach(Number(fields.last_event ?? 0), fields.exact_until as number | null)}: steps are as the history tells, with their latest values.`
  if (status === 429)
    return isPassing
      ? "The cluster computes other moments: this one is next."
      : "The cluster is busy with other moments."
  return `${message.replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, ".")} ${advice}`
}
