/** Steps that are held at breakpoints, and the button that lets them go on. */

import { Play } from "lucide-react"
import { apiPath, post } from "../../api"
import { formatTime } from "../../format"
import { runWithToast } from "../../components/basics"
import { IfPermitted } from "../../session"
import { keyOf } from "./replay"
import type { WaitReason } from "./Diagnosis"

/** From `why`: the history does not tell when a breakpoint gets more time. */
export const describeBreakpoint = ({ since, until }: WaitReason) =>
  `held at a breakpoint, since ${formatTime(since)}, until ${formatTime(until)}`

/** Without `held`: all of them. */
export function ContinueButton({ execution, held }: { execution: string; held?: WaitReason }) {
  const body = { step: held?.step, path: held?.path, reason: "from the console" }
  const done = held ? `${keyOf(held.step, held.path)} goes on` : "All go on"
  return (
    <IfPermitted may="executions:operate">
      <button
        className={held ? "" : "primary"}
        onClick={() =>
          void runWithToast(done, () => post(apiPath("executions", execution, "continue"), body))
        }
      >
        <Play size={13} aria-hidden="true" /> {held ? "Continue" : "Continue all"}
      </button>
    </IfPermitted>
  )
}
