/** Hash-based routing. It leaves every server path to the API, and a reload needs no rewrite rule in the node. */

import { useSyncExternalStore } from "react"

export const HOME = "home"

interface Route {
  parts: string[]
  query: URLSearchParams
}

let cachedHash: string | undefined
let route: Route

/**
 * Decode a URL segment. A malformed one, as in a truncated URL, is returned unchanged so that the page still
 * renders.
 */
function decodeSegment(part: string): string {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}

/** Return the current route. The same object is returned until the URL changes. */
function read(): Route {
  if (location.hash !== cachedHash) {
    cachedHash = location.hash
    const [path, query] = cachedHash.slice(1).split("?")
    const parts = path.split("/").filter(Boolean).map(decodeSegment)
    route = { parts: parts.length ? parts : [HOME], query: new URLSearchParams(query) }
  }
  return route
}

function subscribe(changed: () => void) {
  addEventListener("hashchange", changed)
  return () => removeEventListener("hashchange", changed)
}

export const useRoute = (): Route => useSyncExternalStore(subscribe, read)

type Query = Record<string, string | null | undefined> | URLSearchParams

/** Build the URL of a page. Segments are encoded, and empty query values are omitted. */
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

/**
 * Change query parameters of the current page.
 *
 * This reads the current URL rather than the last render, because clicking a button may have just applied a filter
 * on blur.
 */
export function updateQueryParams(changes: Record<string, string | undefined>) {
  const { parts, query } = read()
  const next = new URLSearchParams(query)
  for (const [name, value] of Object.entries(changes)) value ? next.set(name, value) : next.delete(name)
  go(parts, next, { replace: true })
}
