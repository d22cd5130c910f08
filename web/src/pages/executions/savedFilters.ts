/** Filters that somebody has given a name, for all tabs of this browser. */

const STORAGE_KEY = "thaiyyal.filters"

export const savedFilters = (): Record<string, string> =>
  JSON.parse(localStorage.getItem(STORAGE_KEY) ?? "{}")

/** Without a query it is forgotten. Read anew each time: another tab may have saved one. */
export function saveFilter(name: string, query: string | undefined): Record<string, string> {
  const { [name]: _, ...others } = savedFilters()
  const next = query === undefined ? others : { ...others, [name]: query }
  localStorage.setItem(STORAGE_KEY, JSON.stringify(next))
  return next
}
