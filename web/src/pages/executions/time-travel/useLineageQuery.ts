/**
 * Tracks the value whose lineage is shown. It is not in the URL, so it is cached for users who follow a link to
 * another execution and return.
 */

import { useState } from "react"
import type { LineageQuery } from "./types"

const CACHE_MAX = 12 // The number of executions that one lineage can span.

const cache = new Map<string, LineageQuery>()

/**
 * Return the lineage query and its setter. It is not cached while classified values are revealed, because the
 * expression may contain their keys.
 */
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
