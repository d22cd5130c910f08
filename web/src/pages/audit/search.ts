/**
 * Searches the audit log incrementally.
 *
 * The log is append-only, so a range is not searched twice. `useRows` would repeat the whole search, which can scan
 * years of segments for a rare caller.
 */

import { useCallback, useEffect, useRef, useState } from "react"
import { apiFetch, type Problem } from "../../api"
import { onChange } from "../../live"

export interface AuditRecord {
  number: number
  at: number
  tenant: string
  who: string
  action: string
  target?: string
  about?: string
  outcome?: string
  how?: string
  role?: string
  from?: string
  request?: string
  node?: string
  count?: number
}

/** Matching records, newest first. A cursor means that there may be more, even if `records` is empty. */
export interface AuditSearchResult {
  records: AuditRecord[]
  cursor: string | null
  other_partitions?: string[]
}

const FIRST_PAGE = 200
const NEXT_PAGE = 500 // the API's maximum page size
const PREFETCH_ROWS = 100 // rows to load beyond the visible ones
const REFRESH_GAP_MS = 2000
const OVERLAP_S = 60 // a record can be appended later than its timestamp

/** Prepend the first page of a newer search to the known results. If that would leave a gap, return only that page. */
export function mergeNewer(known: AuditSearchResult, newer: AuditSearchResult): AuditSearchResult {
  const newest = known.records[0]?.number ?? 0
  const added = newer.records.filter(({ number }) => number > newest)
  if (newer.cursor !== null && added.length === newer.records.length) return newer
  return added.length ? { ...known, records: [...added, ...known.records] } : known
}

export function useAuditSearch(filter: string) {
  const [state, setState] = useState<{ found?: AuditSearchResult; isSearching: boolean; error?: Problem }>({
    isSearching: true,
  })
  const view = useRef({ first: 0, last: 0 })
  const wake = useRef(() => {})

  useEffect(() => {
    const stop = new AbortController()
    let found: AuditSearchResult | undefined
    let searchedAt_s = 0 // on the node's clock; 0 if unknown
    let renewsAt = 0
    let isStale = true
    let isBusy = false
    let timer: ReturnType<typeof setTimeout> | undefined

    const page = async (more: Record<string, string>) => {
      const query = new URLSearchParams({ ...Object.fromEntries(new URLSearchParams(filter)), ...more })
      const response = await apiFetch(`/v1/audit?${query}`, { signal: stop.signal })
      return { ...((await response.json()) as AuditSearchResult), date: response.headers.get("Date") ?? "" }
    }
    const renew = async () => {
      const since = Math.max(searchedAt_s - OVERLAP_S, Number(new URLSearchParams(filter).get("since")))
      const newer = await page({ limit: `${FIRST_PAGE}`, ...(since > 0 && { since: `${since}` }) })
      found = found ? mergeNewer(found, newer) : newer
      searchedAt_s = Date.parse(newer.date) / 1000 || 0
      renewsAt = performance.now() + REFRESH_GAP_MS
    }
    const wantsMore = () =>
      !found || (!!found.cursor && found.records.length < view.current.last + PREFETCH_ROWS)
    const wantsNewer = () => isStale && view.current.first === 0 // do not shift rows once the user has scrolled
    const run = async () => {
      if (isBusy) return
      isBusy = true
      clearTimeout(timer)
      try {
        while (wantsMore() || (wantsNewer() && performance.now() >= renewsAt)) {
          if (found?.cursor && wantsMore()) {
            const older = await page({ limit: `${NEXT_PAGE}`, cursor: found.cursor })
            found = { ...found, records: [...found.records, ...older.records], cursor: older.cursor }
          } else {
            isStale = false
            await renew()
          }
          if (!stop.signal.aborted) setState({ found, isSearching: wantsMore() })
        }
        isBusy = false
        if (wantsNewer()) timer = setTimeout(run, renewsAt - performance.now())
      } catch (problem) {
        if (stop.signal.aborted) return
        setState({ found, isSearching: false, error: problem as Problem })
        timer = setTimeout(() => {
          isBusy = false
          isStale = true
          if ((problem as Problem).isPassing) void run()
        }, REFRESH_GAP_MS)
      }
    }
    view.current = { first: 0, last: 0 }
    wake.current = () => void run()
    setState({ isSearching: true })
    void run()
    const unsubscribe = onChange(() => {
      isStale = true
      void run()
    })
    return () => {
      stop.abort()
      clearTimeout(timer)
      unsubscribe()
    }
  }, [filter])

  const onView = useCallback((first: number, last: number) => {
    view.current = { first, last }
    wake.current()
  }, [])
  return { ...state, onView }
}
