/** Pages live behind the `#`: every path of the server stays the API's, and a reload needs no rule in the node. */

import { useSyncExternalStore } from "react"

interface Route {
  parts: string[]
  query: URLSearchParams
}

let cachedHash: string | undefined
let route: Route

/** An address that was cut off in the middle of a letter is wrong, and no reason to show nothing at all. */
function decodeSegment(part: string): string {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}

/** The same object as long as the address is the same. */
function read(): Route {
  if (location.hash !== cachedHash) {
    cachedHash = location.hash
    const [path, query] = (cachedHash || "#/executions").slice(1).split("?")
    route = {
      parts: path.split("/").filter(Boolean).map(decodeSegment),
      query: new URLSearchParams(query),
    }
  }
  return route
}

function subscribe(changed: () => void) {
  addEventListener("hashchange", changed)
  return () => removeEventListener("hashchange", changed)
}

export const useRoute = (): Route => useSyncExternalStore(subscribe, read)

type Query = Record<string, string | null | undefined> | URLSearchParams

/** The address of a page; parts may hold any character, empty query values are left out. */
export function href(parts: string[], query: Query = {}): string {
  const entries = query instanceof URLSearchParams ? [...query] : Object.entries(query)
  const text = new URLSearchParams(
    entries.filter((entry): entry is [string, string] => !!entry[1]),
  ).toString()
  return `#/${parts.map(encodeURIComponent).join("/")}${text ? `?${text}` : ""}`
}

export function go(parts: string[], query: Query = {}, { replace = false } = {}) {
  const target = href(parts, query)
  if (replace) location.replace(target)
  else location.hash = target
}

/** The same page with other values in its query: those of the address now, not of the picture that was clicked, as a
 * filter is taken when its field is left for a button. */
export function updateQueryParams(changes: Record<string, string | undefined>) {
  const { parts, query } = read()
  const next = new URLSearchParams(query)
  for (const [name, value] of Object.entries(changes)) value ? next.set(name, value) : next.delete(name)
  go(parts, next, { replace: true })
}
