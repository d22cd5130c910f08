/** Previews the result of a template's `use` or `update` route. */

import { useEffect, useState } from "react"
import { post, type Problem } from "../api"
import { usePackages } from "../packages/api"

const DEBOUNCE_MS = 400

/**
 * Repeat the dry run when `body` or the cluster's packages change, or when `again` is called.
 *
 * The previous result remains available in the meantime.
 */
export function useDryRun<T>(path: string, body: object) {
  const [refreshCount, setRefreshCount] = useState(0)
  const { packages, error } = usePackages()
  const pins = packages?.map(({ pin }) => pin).join() ?? (error && "")
  const requestKey = JSON.stringify([path, body, pins, refreshCount])
  const [response, setResponse] = useState<{ requestKey?: string; found?: T; problem?: Problem }>({})
  useEffect(() => {
    if (pins === undefined) return
    const stop = new AbortController()
    const load = () =>
      post<T>(path, { ...body, dry_run: true }, { signal: stop.signal }).then(
        (found) => setResponse({ requestKey, found }),
        (problem: Problem) =>
          stop.signal.aborted || setResponse(({ found }) => ({ requestKey, found, problem })),
      )
    const timer = setTimeout(load, response.requestKey ? DEBOUNCE_MS : 0)
    return () => {
      clearTimeout(timer)
      stop.abort()
    }
  }, [requestKey])
  const isCurrent = response.requestKey === requestKey
  return {
    found: response.found,
    problem: isCurrent ? response.problem : undefined,
    isCurrent,
    again: () => setRefreshCount((before) => before + 1),
  }
}
