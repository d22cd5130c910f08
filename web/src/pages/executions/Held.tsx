/** Steps that are held at breakpoints, and the button that lets them go on. */

import { Play } from "lucide-react"
import { at, post } from "../../api"
import { moment } from "../../format"
import { attempt } from "../../parts/basics"
import { If } from "../../session"
import { keyOf } from "./replay"
import type { Reason } from "./Why"

/** From `why`: the history does not tell when a breakpoint gets more time. */
export const heldWords = ({ since, until }: Reason) =>
  `held at a breakpoint, since ${moment(since)}, until ${moment(until)}`

/** Without `held`: all of them. */
export function Continue({ execution, held }: { execution: string; held?: Reason }) {
  const body = { step: held?.step, path: held?.path, reason: "from the console" }
  const done = held ? `${keyOf(held.step, held.path)} goes on` : "All go on"
  return (
    <If may="executions:operate">
      <button
        className={held ? "" : "primary"}
        onClick={() => void attempt(done, () => post(at("executions", execution, "continue"), body))}
      >
        <Play size={13} aria-hidden="true" /> {held ? "Continue" : "Continue all"}
      </button>
    </If>
  )
}
