/**
 * Stores the selected event, step and loop iteration in the URL.
 *
 * Updates are throttled during key repeat or dragging, because browsers ignore URL changes that are too frequent.
 * They replace the history entry, so Back leaves the page.
 */

import { useEffect, useRef, useState } from "react"
import { flushSync } from "react-dom"
import { updateQueryParams, useRoute } from "../../../route"
import { parseIterationPath, parseEventNumber } from "./navigation"

const WRITE_MS = 300
const BURST_MAX = 5 // Writes allowed at once after a pause, so that clicks are not delayed.

export interface TimeTravelPosition {
  /** The event number, or undefined for the present. */
  at?: number
  step?: string
  /** The loop iteration. Defaults to that of the event. */
  round?: number[]
}

export const queryOf = ({ at, step, round }: TimeTravelPosition) => ({
  at: at?.toString(),
  step,
  round: round?.join("."),
})

export function usePosition(): [TimeTravelPosition, (changes: TimeTravelPosition) => void] {
  const { query } = useRoute()
  const written = {
    at: parseEventNumber(query.get("at")),
    step: query.get("step") || undefined,
    round: parseIterationPath(query.get("round")),
  }
  const urlState = JSON.stringify(written)
  // Navigation by a link or by the browser's buttons overrides a pending position.
  const [pending, setPending] = useState<{ of: string; place: TimeTravelPosition }>()
  const waiting = pending?.of === urlState ? pending.place : undefined
  const freeAt = useRef(-Infinity)
  useEffect(() => {
    if (!waiting) return setPending((now) => (now?.of === urlState ? now : undefined))
    const from = location.hash.split("?")[0]
    const write = () => {
      if (location.hash.split("?")[0] !== from) return // The user is leaving the page.
      freeAt.current = Math.max(freeAt.current, performance.now() - BURST_MAX * WRITE_MS) + WRITE_MS
      updateQueryParams(queryOf(waiting))
      flushSync(() => setPending(undefined)) // The page must match the URL before the next key press.
    }
    const timer = setTimeout(write, Math.max(0, freeAt.current - performance.now()))
    return () => clearTimeout(timer)
  }, [waiting, urlState])
  const position = waiting ?? written
  return [position, (changes) => setPending({ of: urlState, place: { ...position, ...changes } })]
}
