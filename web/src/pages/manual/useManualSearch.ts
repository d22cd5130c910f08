/** Searches the manual. Its text and the search code are fetched when they are first needed. */

import { useDeferredValue, useMemo } from "react"
import { get } from "../../api"
import { useQuery } from "../../live"
import type { ManualMatch } from "./fullText"

const QUERY_CHARS_MIN = 2

type Search = (query: string) => ManualMatch[]

let loaded: Search | undefined

const loadSearch = (async (path, signal) => {
  if (loaded) return loaded
  const [{ indexPages, searchManual }, sources] = await Promise.all([
    import("./fullText"),
    get<Record<string, string>>(path, signal),
  ])
  const pages = indexPages(sources)
  return (loaded = (query) => searchManual(pages, query))
}) as typeof get

export function useManualSearch(text: string) {
  const isActive = text.trim().length >= QUERY_CHARS_MIN
  const { data: search, error } = useQuery<Search>(isActive ? "/assets/manual.text.json" : null, {
    live: false,
    by: loadSearch,
  })
  const query = useDeferredValue(text)
  const matches = useMemo(() => search?.(query) ?? [], [search, query])
  return { matches, isActive, isLoading: isActive && !error && (!search || query !== text), error }
}
