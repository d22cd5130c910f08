/** Reads a paginated route as one response, for `useQuery` and other callers that need the whole list. */

import type { get } from "../api"

interface Options {
  /** The response field with the next page's position, and the query parameter that takes it. */
  field?: string
  parameter?: string
  /** Stop after this many pages. The response's `field` is then not null, and the caller must say that there is more. */
  pagesMax?: number
}

/** Wrap a fetch function so that it follows cursors. Lists are joined, and other fields come from the last page. */
export const allPages =
  (by: typeof get, { field = "cursor", parameter = "cursor", pagesMax = Infinity }: Options = {}) =>
  async <T>(path: string, signal?: AbortSignal): Promise<T> => {
    const whole = await by<Record<string, unknown>>(path, signal)
    for (let pages = 1; (whole[field] ?? null) !== null && pages < pagesMax; pages++) {
      const position = new URLSearchParams({ [parameter]: String(whole[field]) })
      const page = await by<object>(`${path}${path.includes("?") ? "&" : "?"}${position}`, signal)
      for (const [name, value] of Object.entries(page))
        whole[name] = Array.isArray(value) ? [...(whole[name] as unknown[]), ...value] : value
    }
    return whole as T
  }
