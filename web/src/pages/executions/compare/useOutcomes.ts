/** Loads the outcome of every step, loop iteration and call of an execution. */

import { useEffect, useMemo } from "react"
import { apiPath, type Execution, type HistoryEvent, type Problem } from "../../../api"
import { useQuery } from "../../../live"
import type { MaskedDataReader } from "../../../masks/reader"
import { stateOfCall, withCalls } from "../calls/callStates"
import { callsFrom, type CallPage, type FunctionCall, refreshCalls } from "../calls/useCalls"
import { keyOf, replay, type StepState, summarizeByStep, withReportedStatus } from "../replay"
import type { StateAtEvent } from "../time-travel/types"
import type { Outcome, Outcomes } from "./differences"

const CALLS_PAGE = 500

interface Details {
  calls: FunctionCall[]
  iterations?: StateAtEvent["iterations"]
}

/** Fetch the values that the execution itself lacks: those of its calls, or else those of its loop iterations. */
async function fetchDetails(path: string, reader: MaskedDataReader, signal?: AbortSignal): Promise<Details> {
  const calls = await refreshCalls([], (first) =>
    reader.get<CallPage>(`${path}/calls?${callsFrom(first, CALLS_PAGE)}`, signal),
  )
  if (calls.length) return { calls }
  try {
    const state = await reader.get<StateAtEvent>(`${path}/at/last?iterations=true`, signal)
    // The results at the end of an incomplete recording may have been replaced since.
    return { calls, iterations: state.at < state.events ? undefined : state.iterations }
  } catch (error) {
    if ((error as Problem).code === "not_recorded") return { calls }
    throw error
  }
}

function outcomeOf(state: StepState): Outcome {
  const { id, path, status, failures } = state
  const hasFailed = status === "failed" || status === "outcome_unknown"
  const { took } = summarizeByStep(new Map([[id, state]])).get(id)!
  return { name: keyOf(id, path), status, took, error: hasFailed ? failures.at(-1)?.message : undefined }
}

function outcomesOf(execution: Execution, events: HistoryEvent[], { calls, iterations }: Details): Outcomes {
  const states = withCalls(withReportedStatus(replay(events), execution.steps ?? []), calls)
  const outcomes: Outcomes = new Map()
  // Calls are matched by their order within a step, so that one additional call does not shift all later ones.
  const made = new Map<string, number>()
  for (const call of calls) {
    made.set(call.step, (made.get(call.step) ?? 0) + 1)
    outcomes.set(`call ${made.get(call.step)} ${call.step}`, {
      ...outcomeOf(stateOfCall(states, call)!),
      arguments: call.arguments,
      result: call.status === "completed" ? call.result : undefined,
    })
    states.delete(keyOf(call.step, [call.number]))
  }
  const results = new Map(Object.entries(execution.node_results))
  for (const [key, state] of states) {
    if (state.status === "pending") continue
    const isUnknown = state.status === "completed" && !results.has(key)
    outcomes.set(key, { ...outcomeOf(state), result: results.get(key), isUnknown })
  }
  for (const { step, path, result } of iterations?.results ?? []) {
    // The history has no events for the iterations that it summarizes, or that a fork has inherited.
    const name = keyOf(step, path)
    outcomes.set(name, {
      name,
      status: "completed",
      took: null,
      ...outcomes.get(name),
      result,
      isUnknown: false,
    })
    const summary = keyOf(step, path.slice(0, -1))
    if (outcomes.get(summary)?.isUnknown) outcomes.delete(summary)
  }
  return outcomes
}

/** `isPartial` means that the node has listed only the first results of the loop iterations. */
export function useOutcomes(
  execution: Execution | undefined,
  events: HistoryEvent[],
  reader: MaskedDataReader,
) {
  const by = useMemo(
    () =>
      async <T>(path: string, signal?: AbortSignal) =>
        (await fetchDetails(path, reader, signal)) as T,
    [reader],
  )
  // These values are expensive, and change only with the history.
  const path = execution && events.length ? apiPath("executions", execution.id) : null
  const { data, error, reload } = useQuery<Details>(path, { by, live: false, gap_ms: 1000 })
  useEffect(() => void (data && reload()), [events, reload, !data])
  const outcomes = useMemo(
    () => execution && data && outcomesOf(execution, events, data),
    [execution, events, data],
  )
  return {
    outcomes,
    error,
    isPartial: !!data?.iterations && data.iterations.results.length < data.iterations.total,
  }
}
