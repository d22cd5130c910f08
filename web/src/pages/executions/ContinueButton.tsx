/** The description and Continue button for steps that are paused at breakpoints. */

import { Play } from "lucide-react"
import { apiPath, post } from "../../api"
import { formatTime } from "../../format"
import { runWithToast } from "../../components/basics"
import { IfPermitted } from "../../session"
import { keyOf } from "./replay"
import type { WaitReason } from "./Diagnosis"

/** Describe a pause using the `why` endpoint, because the history does not record when a breakpoint is extended. */
export const describeBreakpoint = ({ since, until }: WaitReason) =>
  `held at a breakpoint, since ${formatTime(since)}, until ${formatTime(until)}`

/** Continues the step given by `held`, or all paused steps if it is omitted. */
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
