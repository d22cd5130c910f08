/** The description and Continue button for steps that are paused at breakpoints. */

import { Play } from "lucide-react"
import { apiPath, post } from "../../api"
import { formatTime } from "../../format"
import { ActionButton } from "../../components/Confirmation"
import { IfPermitted } from "../../session"
import { keyOf } from "./replay"
import type { WaitReason } from "./Diagnosis"

/** Describe a pause using the `why` endpoint, because the history does not record when a breakpoint is extended. */
export const describeBreakpoint = ({ since, until }: WaitReason) =>
  `paused at a breakpoint since ${formatTime(since)}, until ${formatTime(until)}`

/** Continues the step given by `breakpoint`, or all paused steps if it is omitted. */
export function ContinueButton({ execution, breakpoint }: { execution: string; breakpoint?: WaitReason }) {
  const body = { step: breakpoint?.step, path: breakpoint?.path, reason: "from the console" }
  const done = breakpoint ? `Continued ${keyOf(breakpoint.step, breakpoint.path)}` : "Continued all steps"
  return (
    <IfPermitted may="executions:operate">
      <ActionButton
        className={breakpoint ? "" : "primary"}
        done={done}
        work={() => post(apiPath("executions", execution, "continue"), body)}
      >
        <Play size={13} aria-hidden="true" /> {breakpoint ? "Continue" : "Continue all"}
      </ActionButton>
    </IfPermitted>
  )
}
