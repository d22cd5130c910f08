/** Combines the list of calls with the step states from the history. */

import type { StepStatus } from "../../../api"
import { locationIn } from "../../../code/source"
import type { LineMark } from "../../../code/SourceView"
import { keyOf, type StepState, type StepStates } from "../replay"
import type { FunctionCall } from "./useCalls"

export const isOpen = (status: StepStatus) => ["queued", "running", "waiting"].includes(status)

export const stateOfCall = (states: StepStates, { step, number }: FunctionCall) =>
  states.get(keyOf(step, [number]))

/** Return the calls that had been made when the history had these states. A fork starts with the calls it inherits. */
export function callsSoFar(calls: FunctionCall[], states: StepStates, createdAt = -Infinity) {
  const isInherited = ({ finished_at }: FunctionCall) => !!finished_at && Date.parse(finished_at) < createdAt
  return calls.slice(0, calls.findLastIndex((call) => stateOfCall(states, call) || isInherited(call)) + 1)
}

/**
 * Return the states with one for each call, as of `time`.
 *
 * The history has no event for the end of a cancelled call, for `ctx.undo`, or for a call that a fork has inherited.
 */
export function withCalls(states: StepStates, calls: FunctionCall[], time = Infinity): StepStates {
  const next = new Map(states)
  for (const call of calls) {
    const known = stateOfCall(states, call)
    const from = Date.parse(call.started_at)
    const end = call.finished_at ? Date.parse(call.finished_at) : null
    const to = end !== null && end <= time ? end : null
    const state: StepState = known ?? {
      id: call.step,
      path: [call.number],
      status: "pending",
      attempt: 0,
      spans: [],
      failures: [],
      waitsFor: "",
      agreed: [],
      seq: 0,
    }
    let change: Partial<StepState> | undefined
    if (call.status === "registered") change = { status: "completed" }
    else if (call.status === "open" || to === null) change = known ? undefined : { status: "queued" }
    else if (!state.spans.length) {
      const failed = call.status === "failed"
      change = { status: call.status, spans: [{ kind: "run", from, to, attempt: 0, text: "", failed }] }
    } else if (call.status === "cancelled" && state.status !== "outcome_unknown") {
      const spans = state.spans.map((span) => ({ ...span, to: Math.min(span.to ?? to, to) }))
      change = { status: "cancelled", waitsFor: "", spans }
    }
    if (change) next.set(keyOf(call.step, [call.number]), { ...state, ...change })
  }
  return next
}

/**
 * Return the calls that the function makes in response to the results so far, and that the history does not show yet.
 *
 * The node shows the variables of a function that has received these results, so it already waits for those calls.
 */
function nextCalls(calls: FunctionCall[], allCalls: FunctionCall[], states: StepStates) {
  let received = 0
  for (const call of calls) {
    const { status } = stateOfCall(states, call)!
    if (call.status === (status === "outcome_unknown" ? "failed" : status))
      received = Math.max(received, call.end_event ?? 0)
  }
  return allCalls
    .slice(calls.length)
    .filter(({ after_event, status }) => after_event <= received && status !== "registered")
}

/**
 * Return the marks for the source: the lines at which the function waits, and the line at which it has failed.
 *
 * `calls` are those of `allCalls` that `states` has.
 */
export function lineMarks(
  functionStep: string,
  calls: FunctionCall[],
  allCalls: FunctionCall[],
  states: StepStates,
) {
  const marks = new Map<string, LineMark>()
  for (const call of calls) if (isOpen(stateOfCall(states, call)!.status)) marks.set(call.location, "current")
  const own = states.get(functionStep)
  if (!own || own.status === "pending" || isOpen(own.status))
    for (const call of nextCalls(calls, allCalls, states)) marks.set(call.location, "current")
  if (own?.status !== "failed" && !own?.waitsFor.startsWith("dead letter")) return marks
  const error = own.failures.at(-1)
  // A masked message has no location, so look for the call that had the same error.
  const hasSameError = (call: FunctionCall) =>
    call.status === "failed" && stateOfCall(states, call)!.failures.at(-1)?.code === error?.code
  const failing = locationIn(error?.message) ?? calls.findLast(hasSameError)?.location
  return failing ? marks.set(failing, "failed") : marks
}
