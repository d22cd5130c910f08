/**
 * Hooks for paginated lists. Scrolling loads more rows, and the visible page is refetched when the cluster's state
 * changes.
 */

import { useCallback, useEffect, useRef, useState } from "react"
import { get, type Json, type Problem } from "../api"
import { onChange } from "../live"
import { type LoadedRows, mergeRefetchedPage } from "./pageMerge"

const PAGE_SIZE = 200
const NEXT_PAGE_SIZE = 500 // Used when scrolling. This is the API's maximum.
const GAP_MS = 700

type PageResponse = Record<string, Json | undefined> & { cursor: string | null }

/** Extracts the rows from a page. It must be the same function on every render. */
type RowExtractor<T> = (response: PageResponse) => T[]

/** Return an extractor for the response field `name`, whose rows have IDs. */
export const listOf =
  <T>(name: string): RowExtractor<T> =>
  (response) =>
    response[name] as unknown as T[]

const pageUrl = (path: string, limit: number, cursor: string | null) =>
  `${path}${path.includes("?") ? "&" : "?"}limit=${limit}${cursor ? `&cursor=${encodeURIComponent(cursor)}` : ""}`

export interface Rows<T> {
  rows: T[]
  isLoading: boolean
  hasMore: boolean
  error: Problem | undefined
  onView: (first: number, last: number) => void
  reload: () => void
}

interface RowsOptions {
  /** Limits the list to items accepted within this many seconds before each request. */
  age_s?: number
  gap_ms?: number
  /** The function that fetches a page. */
  by?: typeof get
}

export function useRows<T extends { id: string }>(
  path: string,
  rowsIn: RowExtractor<T>,
  { age_s, gap_ms = GAP_MS, by = get }: RowsOptions = {},
): Rows<T> {
  const [known, setKnown] = useState<LoadedRows<T>>({ rows: [], checkpoints: [], next: null })
  const [error, setError] = useState<Problem>()
  const [isLoading, setLoading] = useState(true)
  const latest = useRef(known)
  const view = useRef({ first: 0, last: 0 })
  const more = useRef(() => {})
  const again = useRef(() => {})

  useEffect(() => {
    const stop = new AbortController()
    let isBusy = false
    let isRefreshDue = false
    let isExtending = false
    const put = (next: LoadedRows<T>) => {
      latest.current = next
      setKnown(next)
    }
    const fetchPage = async (cursor: string | null, limit = PAGE_SIZE) => {
      const since = age_s ? `&since=${new Date(Date.now() - age_s * 1000).toISOString()}` : ""
      const response = await by<PageResponse>(pageUrl(path, limit, cursor) + since, stop.signal)
      return { rows: rowsIn(response), cursor: response.cursor }
    }
    const indexOfRow = (id: string) => latest.current.rows.findIndex((row) => row.id === id)
    const refetchVisible = async () => {
      const pageStart = latest.current.checkpoints.findLast(
        ({ id }) => indexOfRow(id) >= 0 && indexOfRow(id) <= view.current.first,
      )
      const page = await fetchPage(pageStart?.cursor ?? null)
      put(
        mergeRefetchedPage(
          latest.current,
          pageStart ? Math.max(0, indexOfRow(pageStart.id)) : 0,
          page.rows,
          page.cursor,
        ),
      )
    }
    /**
     * Load pages until the rows extend past the viewport. A page of search results can be empty and still have a
     * cursor.
     */
    const extend = async () => {
      if (isExtending) return
      isExtending = true
      try {
        for (
          let next = latest.current.next;
          next && view.current.last + NEXT_PAGE_SIZE / 2 >= latest.current.rows.length;
          next = latest.current.next
        ) {
          const page = await fetchPage(next, NEXT_PAGE_SIZE)
          const { rows, checkpoints, next: current } = latest.current
          if (current !== next) continue // The preceding rows were refetched in the meantime.
          const [first] = page.rows
          const known = new Set(rows.map(({ id }) => id))
          put({
            rows: [...rows, ...page.rows.filter(({ id }) => !known.has(id))],
            checkpoints: first ? [...checkpoints, { id: first.id, cursor: next }] : checkpoints,
            next: page.cursor,
          })
        }
      } finally {
        isExtending = false
      }
    }
    const run = async () => {
      isRefreshDue = true
      if (isBusy) return
      isBusy = true
      while (isRefreshDue && !stop.signal.aborted) {
        isRefreshDue = false
        try {
          await refetchVisible()
          await extend()
          setError(undefined)
        } catch (problem) {
          if (stop.signal.aborted) return
          setError(problem as Problem)
          isRefreshDue ||= (problem as Problem).status === 0
        }
        setLoading(false)
        await new Promise((resolve) => setTimeout(resolve, gap_ms))
      }
      isBusy = false
    }
    put({ rows: [], checkpoints: [], next: null })
    setLoading(true)
    more.current = () => void extend().catch(() => void run())
    again.current = () => void run()
    void run()
    const unsubscribe = onChange(run)
    return () => {
      stop.abort()
      unsubscribe()
    }
  }, [path, rowsIn, age_s, gap_ms, by])

  const onView = useCallback((first: number, last: number) => {
    view.current = { first, last }
    more.current()
  }, [])
  const reload = useCallback(() => again.current(), [])
  return { rows: known.rows, isLoading, hasMore: known.next !== null, error, onView, reload }
}

/** Load every page of a list once, so that it can be searched in the browser. */
export function useAllRows<T>(path: string, rowsIn: RowExtractor<T>): { rows: T[]; isWhole: boolean } {
  const [found, setFound] = useState<{ rows: T[]; isWhole: boolean }>({ rows: [], isWhole: false })
  useEffect(() => {
    const stop = new AbortController()
    const load = async () => {
      const rows: T[] = []
      for (let cursor: string | null = null, isWhole = false; !isWhole;) {
        const response: PageResponse = await get<PageResponse>(
          pageUrl(path, NEXT_PAGE_SIZE, cursor),
          stop.signal,
        )
        rows.push(...rowsIn(response))
        cursor = response.cursor
        isWhole = cursor === null
        setFound({ rows: [...rows], isWhole })
      }
    }
    load().catch(() => stop.signal.aborted || setFound((before) => ({ ...before, isWhole: true })))
    return () => stop.abort()
  }, [path, rowsIn])
  return found
}
