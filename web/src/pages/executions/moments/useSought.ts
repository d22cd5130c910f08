/** The value whose origin is shown. The address does not have it, so it is kept here for who follows a line into
 * another execution and comes back. */

import { useState } from "react"
import type { Sought } from "./shapes"

const KEPT_MAX = 12 // executions that an origin looks into

const kept = new Map<string, Sought>()

/** `isOpen`: marked values are shown. An expression may have their keys then, and goes with its page. */
export function useSought(id: string, isOpen: boolean): [Sought | undefined, (next: Sought) => void] {
  const [sought, setSought] = useState(() => kept.get(id))
  const seek = (next: Sought) => {
    kept.delete(id)
    if (!isOpen) kept.set(id, next)
    if (kept.size > KEPT_MAX) kept.delete([...kept.keys()][0])
    setSought(next)
  }
  return [sought, seek]
}
