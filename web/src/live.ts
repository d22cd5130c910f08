/** Data that stays fresh: every query on the screen is asked again when the cluster's state has changed. */

import { useCallback, useEffect, useRef, useState } from "react"
import { events, get, Problem } from "./api"

/** So long until those ask again whom the node does not tell of changes. */
const UNTOLD_MS = 10_000

type Listener = () => void
const listeners = new Set<Listener>()
let following: AbortController | null = null

/** One stream of "something changed" for the whole page; none while nobody looks, as browsers allow few to a host. */
async function follow(signal: AbortSignal) {
  while (!signal.aborted) {
    let pause_ms = 1000
    try {
      for await (const _ of events("/v1/changes", signal)) askAgain()
    } catch (error) {
      if (signal.aborted) return
      askAgain()
      const { status, wantsFreshLogin } = error as Problem
      if (status === 403 || wantsFreshLogin) pause_ms = UNTOLD_MS
    }
    await new Promise((resolve) => setTimeout(resolve, pause_ms))
  }
}

/** Everything on the screen is asked for once more. */
export const askAgain = () => {
  for (const listener of [...listeners]) listener()
}

function refresh() {
  const wanted = listeners.size > 0 && document.visibilityState === "visible"
  if (wanted && !following) {
    following = new AbortController()
    void follow(following.signal)
  } else if (!wanted && following) {
    following.abort()
    following = null
  }
}

globalThis.document?.addEventListener("visibilitychange", () => {
  refresh()
  if (document.visibilityState === "visible") askAgain()
})

export function onChange(listener: Listener): () => void {
  listeners.add(listener)
  refresh()
  return () => {
    listeners.delete(listener)
    setTimeout(refresh, 100) // the next page subscribes in the same moment
  }
}

export interface Query<T> {
  data: T | undefined
  error: Problem | undefined
  reload: () => void
}

/** What `path` answers, kept fresh; null asks nothing. At most one question at a time, `gap_ms` apart. `by` asks it. */
export function useQuery<T>(path: string | null, { live = true, gap_ms = 500, by = get } = {}): Query<T> {
  const [answer, setAnswer] = useState<{ path: string | null; data?: T; error?: Problem }>({ path })
  const load = useRef<Listener>(() => {})
  useEffect(() => {
    if (path === null) return
    const stop = new AbortController()
    let busy = false
    let again = false
    const ask = async () => {
      if (busy) {
        again = true
        return
      }
      busy = true
      try {
        const data = await by<T>(path, stop.signal)
        setAnswer({ path, data })
      } catch (error) {
        if (stop.signal.aborted) return
        const problem = error instanceof Problem ? error : new Problem(0, "page", String(error))
        setAnswer((before) => ({
          path,
          data: before.path === path ? before.data : undefined,
          error: problem,
        }))
        again ||= problem.status === 0 || (!live && problem.isPassing) // no change tells those when to ask
      }
      setTimeout(() => {
        busy = false
        if (again && !stop.signal.aborted) {
          again = false
          void ask()
        }
      }, gap_ms)
    }
    load.current = ask
    void ask()
    const leave = live ? onChange(ask) : () => {}
    return () => {
      stop.abort()
      leave()
    }
  }, [path, live, gap_ms, by])
  const reload = useCallback(() => load.current(), [])
  const current = answer.path === path ? answer : { data: undefined, error: undefined }
  return { data: current.data, error: current.error, reload }
}

/** For what changes with time alone: it is asked for again while somebody looks. */
export function useEvery(reload: () => void, every_ms: number, isWanted = true) {
  useEffect(() => {
    if (!isWanted) return
    const timer = setInterval(() => document.hidden || reload(), every_ms)
    return () => clearInterval(timer)
  }, [reload, every_ms, isWanted])
}

/** Whether somebody can see the page. Streams are closed meanwhile: browsers allow few connections to one host. */
export function useVisible(): boolean {
  const [isVisible, setVisible] = useState(document.visibilityState === "visible")
  useEffect(() => {
    const look = () => setVisible(document.visibilityState === "visible")
    document.addEventListener("visibilitychange", look)
    return () => document.removeEventListener("visibilitychange", look)
  }, [])
  return isVisible
}

/** The present time, again every `every_ms`; for durations that grow. */
export function useNow(every_ms = 1000, running = true): number {
  const [now, setNow] = useState(Date.now)
  useEffect(() => {
    if (!running) return
    const timer = setInterval(() => setNow(Date.now()), every_ms)
    return () => clearInterval(timer)
  }, [every_ms, running])
  return now
}
