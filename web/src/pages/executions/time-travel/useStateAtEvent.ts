/** The state at an event, as the node computes it. */

import { useEffect, useMemo, useState } from "react"
import { apiPath, Problem } from "../../../api"
import { useReader } from "../../../masks/RevealScope"
import { type RequestFn, useLatestRequest } from "./latestRequest"
import type { StateAtEvent } from "./types"

/** So long the picture of the moment before stays as it is, with its own number: most answers come sooner. */
const SLOW_AFTER_MS = 400

export interface TimeTravelTarget {
  /** `last`: the end of the history, and no event before it. */
  at: number | "last"
  step?: string
  round?: number[]
}

export interface TimeTravelResult {
  /** The one that is wanted; while `isAsking`, one that was wanted before. */
  moment?: StateAtEvent
  isAsking: boolean
  isSlow: boolean
  problem?: Problem
  /** There are no values of this moment, and there will be none. */
  isUnrecorded: boolean
  /** The last answer, also after a refusal: it knows the rounds that there are. */
  near?: StateAtEvent
  again: () => void
}

/** Whether the recording is known to reach to an event: only a computed moment tells. One that was whole then is taken
 * to go on. */
export const isRecorded = ({ near, isUnrecorded }: TimeTravelResult, seq: number | undefined) =>
  !!near && !!seq && !isUnrecorded && (seq <= near.last_event || near.last_event >= near.events)

/** `edition` changes when the same question may have another answer: the execution was retried, or has ended. */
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
  const { outcome, answered } = useLatestRequest(request)
  const own = outcome?.question === request ? outcome : undefined
  const isAsking = !!request && (!own || !!own.isPassing)
  useEffect(() => {
    if (outcome?.problem?.code === "not_recorded") setRecordingLimit({ edition, problem: outcome.problem })
  }, [outcome])

  const [slowAfter, setSlowAfter] = useState<{ outcome: unknown }>()
  useEffect(() => {
    if (!isAsking) return setSlowAfter(undefined)
    const timer = setTimeout(() => setSlowAfter({ outcome: answered }), SLOW_AFTER_MS)
    return () => clearTimeout(timer)
  }, [isAsking, answered])

  // What Show has opened goes with its reader.
  const isOfReader = (candidate?: RequestFn<StateAtEvent>) => (candidate as typeof request)?.reader === reader
  const near = isOfReader(answered?.question) ? answered!.answer : undefined
  const [dismissed, setDismissed] = useState<StateAtEvent>() // it was off the screen since, and does not come back
  const moment = !request ? undefined : !isAsking ? own?.answer : near === dismissed ? undefined : near
  if (!moment && near !== dismissed) setDismissed(near)
  const problem = isBeyond
    ? recordingLimit!.problem
    : (isAsking && outcome?.isPassing ? outcome : own)?.problem
  return {
    moment,
    isAsking,
    isSlow: isAsking && !!slowAfter && slowAfter.outcome === answered,
    problem,
    isUnrecorded: problem?.code === "not_recorded",
    near,
    again: () => setTries(tries + 1),
  }
}
