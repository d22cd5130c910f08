/** Fetches an execution's state at an event, which the node computes. */

import { useEffect, useMemo, useState } from "react"
import { apiPath, Problem } from "../../../api"
import { useReader } from "../../../masks/RevealScope"
import { type RequestFn, useLatestRequest } from "./latestRequest"
import type { StateAtEvent } from "./types"

/** The previous state and its event number stay on screen for this long while loading. Most responses arrive sooner. */
const SLOW_AFTER_MS = 400

export interface TimeTravelTarget {
  /** The event number. `last` means exactly the end of the history, never an earlier event. */
  at: number | "last"
  step?: string
  round?: number[]
}

export interface TimeTravelResult {
  /** The requested state. While `isLoading`, it is a previously requested one. */
  stateAtEvent?: StateAtEvent
  isLoading: boolean
  isSlow: boolean
  problem?: Problem
  /** Whether the event is outside the recording, so that its values will never be available. */
  isUnrecorded: boolean
  /** The last successful response. It is retained after an error, because it lists the loop iterations. */
  near?: StateAtEvent
  again: () => void
}

/**
 * Fetch the state at `target`. `edition` must change whenever the response could, such as when the execution is
 * retried or ends.
 */
export function useStateAtEvent(
  id: string,
  target: TimeTravelTarget | undefined,
  edition: string,
): TimeTravelResult {
  const reader = useReader()
  const [tries, setTries] = useState(0)
  const [recordingLimit, setRecordingLimit] = useState<{ edition: string; problem: Problem }>()
  const last =
    recordingLimit?.edition === edition ? Number(recordingLimit.problem.fields.last_event ?? 0) : Infinity
  const isBeyond = !!target && (target.at === "last" ? last < Infinity : target.at > last)
  const query = new URLSearchParams({
    ...(target?.step && { step: target.step }),
    ...(target?.round?.length && { path: target.round.join(".") }),
  })
  const path = target && !isBeyond && `${apiPath("executions", id, "at", `${target.at}`)}?${query}`
  const request = useMemo(() => {
    if (!path) return undefined
    const fetchState = async (signal: AbortSignal) => {
      const found = await reader.get<StateAtEvent>(path, signal)
      const { last_event, exact_until } = found
      if (target.at === "last" && found.at < found.events)
        throw new Problem(409, "not_recorded", "The end is not recorded.", "", [], {
          last_event,
          exact_until,
        })
      return found
    }
    return Object.assign(fetchState, { reader })
  }, [path, reader, tries, target?.at === "last" && edition])
  const { outcome, lastSuccess } = useLatestRequest(request)
  const own = outcome?.request === request ? outcome : undefined
  const isLoading = !!request && (!own || !!own.isPassing)
  useEffect(() => {
    if (outcome?.problem?.code === "not_recorded") setRecordingLimit({ edition, problem: outcome.problem })
  }, [outcome])

  const [slowAfter, setSlowAfter] = useState<{ outcome: unknown }>()
  useEffect(() => {
    if (!isLoading) return setSlowAfter(undefined)
    const timer = setTimeout(() => setSlowAfter({ outcome: lastSuccess }), SLOW_AFTER_MS)
    return () => clearTimeout(timer)
  }, [isLoading, lastSuccess])

  // Revealed values must not outlive the reader that fetched them.
  const isOfReader = (candidate?: RequestFn<StateAtEvent>) => (candidate as typeof request)?.reader === reader
  const near = isOfReader(lastSuccess?.request) ? lastSuccess!.response : undefined
  const [dismissed, setDismissed] = useState<StateAtEvent>() // A state that has left the screen must not reappear while loading.
  const stateAtEvent = !request
    ? undefined
    : !isLoading
      ? own?.response
      : near === dismissed
        ? undefined
        : near
  if (!stateAtEvent && near !== dismissed) setDismissed(near)
  const problem = isBeyond
    ? recordingLimit!.problem
    : (isLoading && outcome?.isPassing ? outcome : own)?.problem
  return {
    stateAtEvent,
    isLoading,
    isSlow: isLoading && !!slowAfter && slowAfter.outcome === lastSuccess,
    problem,
    isUnrecorded: problem?.code === "not_recorded",
    near,
    again: () => setTries(tries + 1),
  }
}
