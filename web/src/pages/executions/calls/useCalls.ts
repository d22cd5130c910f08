/** Loads the calls of a workflow function without their values, and updates them. */

import { useEffect, useMemo } from "react"
import { apiPath, get, type HistoryEvent, type Json } from "../../../api"
import { useQuery } from "../../../live"

export interface FunctionCall {
  number: number
  step: string
  location: string
  status: "open" | "completed" | "failed" | "cancelled" | "registered"
  started_at: string
  finished_at: string | null
  after_event: number
  after_call: number | null
  end_event: number | null
  arguments?: Json
  result?: Json
}

export interface CallPage {
  calls: FunctionCall[]
  next_after: number | null
}

const PAGE = 500
/** The events that remove calls or change ended ones, so that the list must be loaded again. */
const REWRITES_CALLS = /_(retried|reopened|migrated|redriven|resolved|skipped)$/
const NO_CALLS: FunctionCall[] = []

/** Return the query that starts at call number `first`. */
export const callsFrom = (first: number, limit: number) =>
  `limit=${limit}${first ? `&after=${first - 1}` : ""}`

/** Return the `known` calls, updated. Only open calls and new calls are fetched, because no others can change. */
export async function refreshCalls(known: FunctionCall[], fetchPage: (first: number) => Promise<CallPage>) {
  const calls = [...known]
  let isChanged = false
  for (let first = 0; ;) {
    while (first < calls.length && calls[first].status !== "open") first++
    const page = await fetchPage(first)
    for (const call of page.calls) {
      isChanged ||= calls[call.number]?.status !== call.status
      calls[call.number] = call
    }
    if (page.next_after === null) return isChanged ? calls : known
    first = page.next_after + 1
  }
}

export function useCalls(id: string | undefined, events: HistoryEvent[]) {
  const retries = useMemo(() => events.filter(({ type }) => REWRITES_CALLS.test(type)).length, [events])
  const by = useMemo(() => {
    let known = NO_CALLS
    return async <T>(path: string, signal?: AbortSignal) =>
      (known = await refreshCalls(known, (first) => get(`${path}&${callsFrom(first, PAGE)}`, signal))) as T
  }, [id, retries])
  const path = id ? `${apiPath("executions", id, "calls")}?values=0` : null
  const { data, error, reload } = useQuery<FunctionCall[]>(path, { by, gap_ms: 300 })
  useEffect(() => void reload(), [events, reload])
  return { calls: data ?? NO_CALLS, isLoaded: !!data, error }
}
