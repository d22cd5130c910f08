/** Named execution filters, shared by all tabs of this browser. */

const STORAGE_KEY = "thaiyyal.filters"

export const savedFilters = (): Record<string, string> =>
  JSON.parse(localStorage.getItem(STORAGE_KEY) ?? "{}")

/**
 * Save a filter, or delete it if `query` is undefined. Storage is read again first, because another tab may have
 * changed it.
 */
export function saveFilter(name: string, query: string | undefined): Record<string, string> {
  const { [name]: _, ...others } = savedFilters()
  const next = query === undefined ? others : { ...others, [name]: query }
  localStorage.setItem(STORAGE_KEY, JSON.stringify(next))
  return next
}
