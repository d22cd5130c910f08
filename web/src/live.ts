/** Live queries: every query on the screen is refetched after each action, and when the cluster's state changes. */

import { useCallback, useEffect, useRef, useState } from "react"
import { events, get, Problem } from "./api"

/** The polling interval for users who cannot access the change stream. */
const POLL_INTERVAL_MS = 10_000

type Listener = () => void
const listeners = new Set<Listener>()
let following: AbortController | null = null

/**
 * Follow the change stream. The page shares one stream and closes it while hidden, because browsers limit
 * connections per host.
 */
async function followChanges(signal: AbortSignal) {
  while (!signal.aborted) {
    let pause_ms = 1000
    try {
      for await (const _ of events("/v1/changes", signal)) refetchAll()
    } catch (error) {
      if (signal.aborted) return
      refetchAll()
      const { status, wantsFreshLogin } = error as Problem
      if (status === 403 || wantsFreshLogin) pause_ms = POLL_INTERVAL_MS
    }
    await new Promise((resolve) => setTimeout(resolve, pause_ms))
  }
}

/** Refetch every live query on the screen. */
export const refetchAll = () => {
  for (const listener of [...listeners]) listener()
}

const pollers = new Set<Listener>()

/** Refetch the live and the polled queries. `Form` and `runWithToast` call this, so pages need not. */
export function refetchAfterAction() {
  refetchAll()
  for (const poller of [...pollers]) poller()
}

function updateSubscription() {
  const shouldConnect = listeners.size > 0 && document.visibilityState === "visible"
  if (shouldConnect && !following) {
    following = new AbortController()
    void followChanges(following.signal)
  } else if (!shouldConnect && following) {
    following.abort()
    following = null
  }
}

globalThis.document?.addEventListener("visibilitychange", () => {
  updateSubscription()
  if (document.visibilityState === "visible") refetchAll()
})

export function onChange(listener: Listener): () => void {
  listeners.add(listener)
  updateSubscription()
  return () => {
    listeners.delete(listener)
    setTimeout(updateSubscription, 100) // The next page is about to subscribe.
  }
}

export interface Query<T> {
  data: T | undefined
  error: Problem | undefined
  reload: () => void
}

/**
 * Fetch `path` with the function `by`, and keep the result up to date. A null path fetches nothing.
 *
 * Pass `live: false` only for a value that cannot change, a snapshot that the user edits, or with `usePolling`.
 * At most one request is in flight, and requests are at least `gap_ms` apart.
 */
export function useQuery<T>(path: string | null, { live = true, gap_ms = 500, by = get } = {}): Query<T> {
  const [result, setResult] = useState<{ path: string | null; data?: T; error?: Problem }>({ path })
  const load = useRef<Listener>(() => {})
  useEffect(() => {
    if (path === null) return
    const stop = new AbortController()
    let busy = false
    let again = false
    const fetchData = async () => {
      if (busy) {
        again = true
        return
      }
      busy = true
      try {
        const data = await by<T>(path, stop.signal)
        setResult({ path, data })
      } catch (error) {
        if (stop.signal.aborted) return
        const problem = error instanceof Problem ? error : new Problem(0, "page", String(error))
        setResult((before) => ({
          path,
          data: before.path === path ? before.data : undefined,
          error: problem,
        }))
        // No change event would trigger a retry in these cases.
        again ||= problem.status === 0 || (!live && problem.isPassing)
      }
      setTimeout(() => {
        busy = false
        if (again && !stop.signal.aborted) {
          again = false
          void fetchData()
        }
      }, gap_ms)
    }
    load.current = fetchData
    void fetchData()
    const unsubscribe = live ? onChange(fetchData) : () => {}
    return () => {
      stop.abort()
      unsubscribe()
    }
  }, [path, live, gap_ms, by])
  const reload = useCallback(() => load.current(), [])
  const current = result.path === path ? result : { data: undefined, error: undefined }
  return { data: current.data, error: current.error, reload }
}

/** Call `reload` after each action, and periodically while the page is visible, for data that has no change event. */
export function usePolling(reload: () => void, every_ms: number, isEnabled = true) {
  useEffect(() => {
    if (!isEnabled) return
    const timer = setInterval(() => document.hidden || reload(), every_ms)
    pollers.add(reload)
    return () => {
      clearInterval(timer)
      pollers.delete(reload)
    }
  }, [reload, every_ms, isEnabled])
}

/** Return whether the page is visible. Hidden pages close their streams, because browsers limit connections per host. */
export function useVisible(): boolean {
  const [isVisible, setVisible] = useState(document.visibilityState === "visible")
  useEffect(() => {
    const update = () => setVisible(document.visibilityState === "visible")
    document.addEventListener("visibilitychange", update)
    return () => document.removeEventListener("visibilitychange", update)
  }, [])
  return isVisible
}

/** Return the current time, updated every `every_ms`, for showing running durations. */
export function useNow(every_ms = 1000, running = true): number {
  const [now, setNow] = useState(Date.now)
  useEffect(() => {
    if (!running) return
    const timer = setInterval(() => setNow(Date.now()), every_ms)
    return () => clearInterval(timer)
  }, [every_ms, running])
  return now
}
