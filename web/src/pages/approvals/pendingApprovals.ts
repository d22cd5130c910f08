/** What every page shows of decisions. It is asked once for all who show it, and seldom: the node looks at each execution
 * for an answer. */

import { useSyncExternalStore } from "react"
import { get } from "../../api"
import { onChange } from "../../live"
import type { ApprovalsResponse } from "./changeRequests"

const REFRESH_GAP_MS = 10_000

let latest: ApprovalsResponse | undefined
let requestCount = 0
let requestedAt = 0
let timer: ReturnType<typeof setTimeout> | undefined
let unsubscribe = () => {}
const listeners = new Set<() => void>()

/** At once: whoever has decided something sees that it waits no more. */
export async function refreshApprovals() {
  clearTimeout(timer)
  timer = undefined
  requestedAt = Date.now()
  const number = ++requestCount
  const next = await get<ApprovalsResponse>("/v1/decisions").catch(() => latest) // the next change asks again
  if (number !== requestCount) return
  latest = next
  for (const listener of listeners) listener()
}

const scheduleRefresh = () => {
  timer ??= setTimeout(() => void refreshApprovals(), Math.max(0, requestedAt + REFRESH_GAP_MS - Date.now()))
}

function subscribe(listener: () => void) {
  listeners.add(listener)
  if (listeners.size === 1) {
    unsubscribe = onChange(scheduleRefresh)
    scheduleRefresh()
  }
  return () => {
    listeners.delete(listener)
    if (listeners.size) return
    unsubscribe()
    clearTimeout(timer)
    timer = undefined
  }
}

export const usePendingApprovals = () => useSyncExternalStore(subscribe, () => latest)
