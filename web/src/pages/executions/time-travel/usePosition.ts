/** Event, step and round that are looked at. The address has them, and follows a held key or a dragged slider a few
 * times a second: browsers ignore a page that changes it more often. Going back leaves the page, not the event. */

import { useEffect, useRef, useState } from "react"
import { flushSync } from "react-dom"
import { updateQueryParams, useRoute } from "../../../route"
import { parseIterationPath, parseEventNumber } from "./navigation"

const WRITE_MS = 300
const BURST_MAX = 5 // after a rest: clicks are not held back

export interface TimeTravelPosition {
  /** None: the present. */
  at?: number
  step?: string
  /** None: that of the event. */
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
  // What a link or the browser's buttons bring meanwhile counts more.
  const [pending, setPending] = useState<{ of: string; place: TimeTravelPosition }>()
  const waiting = pending?.of === urlState ? pending.place : undefined
  const freeAt = useRef(-Infinity)
  useEffect(() => {
    if (!waiting) return setPending((now) => (now?.of === urlState ? now : undefined))
    const from = location.hash.split("?")[0]
    const write = () => {
      if (location.hash.split("?")[0] !== from) return // the page is being left
      freeAt.current = Math.max(freeAt.current, performance.now() - BURST_MAX * WRITE_MS) + WRITE_MS
      updateQueryParams(queryOf(waiting))
      flushSync(() => setPending(undefined)) // the next key finds the page as its address has it
    }
    const timer = setTimeout(write, Math.max(0, freeAt.current - performance.now()))
    return () => clearTimeout(timer)
  }, [waiting, urlState])
  const position = waiting ?? written
  return [position, (changes) => setPending({ of: urlState, place: { ...position, ...changes } })]
}
