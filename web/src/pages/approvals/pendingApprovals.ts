/**
 * A shared store of pending approvals and change requests, for the indicators on every page.
 *
 * All subscribers share one throttled request, because the node scans every execution to serve it.
 */

import { useSyncExternalStore } from "react"
import { get } from "../../api"
import { allPages } from "../../components/allPages"
import { onChange } from "../../live"
import type { ApprovalsResponse } from "./changeRequests"

const REFRESH_GAP_MS = 10_000

export const APPROVALS_PATH = "/v1/decisions?limit=500"
/** Fetches enough pages for all open change requests. Counts of approvals beyond that end in "+". */
export const getApprovals = allPages(get, { pagesMax: 2 })

let latest: ApprovalsResponse | undefined
let requestCount = 0
let requestedAt = 0
let timer: ReturnType<typeof setTimeout> | undefined
let unsubscribe = () => {}
const listeners = new Set<() => void>()

/** Reload immediately, so that an item stops appearing as pending as soon as the user has decided it. */
export async function refreshApprovals() {
  clearTimeout(timer)
  timer = undefined
  requestedAt = Date.now()
  const number = ++requestCount
  const next = await getApprovals<ApprovalsResponse>(APPROVALS_PATH).catch(() => latest) // retried on the next change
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
