/** The state at an event, as the node computes it. */

import { useEffect, useMemo, useState } from "react"
import { at, Problem } from "../../../api"
import { useReader } from "../../../masks/Showing"
import { type Question, useLatest } from "./latest"
import type { Moment } from "./shapes"

/** So long the picture of the moment before stays as it is, with its own number: most answers come sooner. */
const PATIENCE_MS = 400

export interface Wanted {
  /** `last`: the end of the history, and no event before it. */
  at: number | "last"
  step?: string
  round?: number[]
}

export interface Sight {
  /** The one that is wanted; while `isAsking`, one that was wanted before. */
  moment?: Moment
  isAsking: boolean
  isSlow: boolean
  problem?: Problem
  /** There are no values of this moment, and there will be none. */
  isUnrecorded: boolean
  /** The last answer, also after a refusal: it knows the rounds that there are. */
  near?: Moment
  again: () => void
}

/** Whether the recording is known to reach to an event: only a computed moment tells. One that was whole then is taken
 * to go on. */
export const isRecorded = ({ near, isUnrecorded }: Sight, seq: number | undefined) =>
  !!near && !!seq && !isUnrecorded && (seq <= near.last_event || near.last_event >= near.events)

/** `edition` changes when the same question may have another answer: the execution was retried, or has ended. */
export function useMoment(id: string, wanted: Wanted | undefined, edition: string): Sight {
  const reader = useReader()
  const [tries, setTries] = useState(0)
  const [bound, setBound] = useState<{ edition: string; problem: Problem }>()
  const last = bound?.edition === edition ? Number(bound.problem.fields.last_event ?? 0) : Infinity
  const isBeyond = !!wanted && (wanted.at === "last" ? last < Infinity : wanted.at > last)
  const query = new URLSearchParams({
    ...(wanted?.step && { step: wanted.step }),
    ...(wanted?.round?.length && { path: wanted.round.join(".") }),
  })
  const path = wanted && !isBeyond && `${at("executions", id, "at", `${wanted.at}`)}?${query}`
  const question = useMemo(() => {
    if (!path) return undefined
    const ask = async (signal: AbortSignal) => {
      const found = await reader.get<Moment>(path, signal)
      const { last_event, exact_until } = found
      if (wanted.at === "last" && found.at < found.events)
        throw new Problem(409, "not_recorded", "The end is not recorded.", "", [], {
          last_event,
          exact_until,
        })
      return found
    }
    return Object.assign(ask, { reader })
  }, [path, reader, tries, wanted?.at === "last" && edition])
  const { outcome, answered } = useLatest(question)
  const own = outcome?.question === question ? outcome : undefined
  const isAsking = !!question && (!own || !!own.isPassing)
  useEffect(() => {
    if (outcome?.problem?.code === "not_recorded") setBound({ edition, problem: outcome.problem })
  }, [outcome])

  const [slowAfter, setSlowAfter] = useState<{ outcome: unknown }>()
  useEffect(() => {
    if (!isAsking) return setSlowAfter(undefined)
    const timer = setTimeout(() => setSlowAfter({ outcome: answered }), PATIENCE_MS)
    return () => clearTimeout(timer)
  }, [isAsking, answered])

  // What Show has opened goes with its reader.
  const isOfReader = (asked?: Question<Moment>) => (asked as typeof question)?.reader === reader
  const near = isOfReader(answered?.question) ? answered!.answer : undefined
  const [left, setLeft] = useState<Moment>() // it was off the screen since, and does not come back
  const moment = !question ? undefined : !isAsking ? own?.answer : near === left ? undefined : near
  if (!moment && near !== left) setLeft(near)
  const problem = isBeyond ? bound!.problem : (isAsking && outcome?.isPassing ? outcome : own)?.problem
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
