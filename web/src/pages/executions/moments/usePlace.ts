/** Event, step and round that are looked at. The address has them, and follows a held key or a dragged slider a few
 * times a second: browsers ignore a page that changes it more often. Going back leaves the page, not the event. */

import { useEffect, useRef, useState } from "react"
import { flushSync } from "react-dom"
import { refine, useRoute } from "../../../route"
import { pathIn, seqIn } from "./stepping"

const WRITE_MS = 300
const AT_ONCE_MAX = 5 // after a rest: clicks are not held back

export interface Place {
  /** None: the present. */
  at?: number
  step?: string
  /** None: that of the event. */
  round?: number[]
}

export const queryOf = ({ at, step, round }: Place) => ({ at: at?.toString(), step, round: round?.join(".") })

export function usePlace(): [Place, (changes: Place) => void] {
  const { query } = useRoute()
  const written = {
    at: seqIn(query.get("at")),
    step: query.get("step") || undefined,
    round: pathIn(query.get("round")),
  }
  const address = JSON.stringify(written)
  // What a link or the browser's buttons bring meanwhile counts more.
  const [ahead, setAhead] = useState<{ of: string; place: Place }>()
  const waiting = ahead?.of === address ? ahead.place : undefined
  const freeAt = useRef(-Infinity)
  useEffect(() => {
    if (!waiting) return setAhead((now) => (now?.of === address ? now : undefined))
    const from = location.hash.split("?")[0]
    const write = () => {
      if (location.hash.split("?")[0] !== from) return // the page is being left
      freeAt.current = Math.max(freeAt.current, performance.now() - AT_ONCE_MAX * WRITE_MS) + WRITE_MS
      refine(queryOf(waiting))
      flushSync(() => setAhead(undefined)) // the next key finds the page as its address has it
    }
    const timer = setTimeout(write, Math.max(0, freeAt.current - performance.now()))
    return () => clearTimeout(timer)
  }, [waiting, address])
  const place = waiting ?? written
  return [place, (changes) => setAhead({ of: address, place: { ...place, ...changes } })]
}
