/** The value whose origin is shown. The address does not have it, so it is kept here for who follows a line into
 * another execution and comes back. */

import { useState } from "react"
import type { LineageQuery } from "./types"

const CACHE_MAX = 12 // executions that an origin looks into

const cache = new Map<string, LineageQuery>()

/** `isOpen`: marked values are shown. An expression may have their keys then, and goes with its page. */
export function useLineageQuery(
  id: string,
  isRevealed: boolean,
): [LineageQuery | undefined, (next: LineageQuery) => void] {
  const [query, setQuery] = useState(() => cache.get(id))
  const select = (next: LineageQuery) => {
    cache.delete(id)
    if (!isRevealed) cache.set(id, next)
    if (cache.size > CACHE_MAX) cache.delete([...cache.keys()][0])
    setQuery(next)
  }
  return [query, select]
}
