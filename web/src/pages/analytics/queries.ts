/**
 * React hooks that query the analytics API.
 *
 * A query can use a CPU core for seconds, so queries are not repeated when the cluster state changes.
 */

import { createContext, useCallback, useContext, useEffect, useRef, useState } from "react"
import { apiFetch, get, type Json, post, Problem } from "../../api"
import { save } from "../../files"
import { bytes } from "../../format"
import { type Query, usePolling, useQuery } from "../../live"
import type { Dashboard, SavedQuery, SqlResponse } from "./types"
import { createLimiter } from "./limiter"

const RETRY_MS = 5000
/** Matches `queries_of_tenant_max`. A third concurrent query would wait on the node and be rejected after 10 s. */
const runLimited = createLimiter(2)

/** Counts the clicks on Refresh. Each increment reloads all queries on the page. */
export const RefreshContext = createContext(0)

export interface AnalyticsQueryState<T> {
  data?: T
  error?: Problem
  isBusy: boolean
}

/**
 * Run `work` and return its result, which `key` identifies. A null key disables the request.
 *
 * The previous result stays available while the same key is reloaded.
 */
function useAsyncResult<T>(
  key: string | null,
  work: (signal: AbortSignal) => Promise<T>,
): AnalyticsQueryState<T> {
  const [reloadCount, setReloadCount] = useState(0)
  const round = useContext(RefreshContext) + reloadCount
  const [last, setLast] = useState<{ key: string; round: number; data?: T; error?: Problem }>()
  const reload = useCallback(() => setReloadCount((before) => before + 1), [])
  useEffect(() => {
    if (key === null) return
    const stop = new AbortController()
    let timer: number | undefined
    work(stop.signal).then(
      (data) => stop.signal.aborted || setLast({ key, round, data }),
      (error: Problem) => {
        if (stop.signal.aborted) return
        setLast((before) => ({ key, round, error, data: before?.key === key ? before.data : undefined }))
        if ([0, 401, 429, 503].includes(error.status) && error.isPassing) timer = setTimeout(reload, RETRY_MS)
      },
    )
    return () => {
      stop.abort()
      clearTimeout(timer)
    }
  }, [key, round])
  const known = last?.key === key ? last : undefined
  return { data: known?.data, error: known?.error, isBusy: key !== null && known?.round !== round }
}

export type UrlParameters = Record<string, string | undefined>

/** Append the non-empty parameters to `path` as a query string. */
export function withQueryString(path: string, parameters: UrlParameters = {}): string {
  const given = Object.entries(parameters).filter((entry): entry is [string, string] => !!entry[1])
  return given.length ? `${path}?${new URLSearchParams(given)}` : path
}

export const analyticsPath = (route: string, parameters?: UrlParameters) =>
  withQueryString(`/v1/analytics/${route}`, parameters)

export const useAnalyticsQuery = <T>(path: string | null) =>
  useAsyncResult(path, (signal) => getLimited<T>(path!, signal))

const getLimited = <T>(path: string, signal?: AbortSignal) => runLimited(() => get<T>(path, signal), signal!)

/** Reload a query after each action, on Refresh, and every `every_ms`. */
export function usePolledQuery<T>(path: string, every_ms: number): AnalyticsQueryState<T> {
  const { data, error, reload } = useQuery<T>(path, { live: false, by: getLimited })
  const refreshCount = useContext(RefreshContext)
  usePolling(reload, every_ms)
  useEffect(() => {
    if (data || error) reload()
  }, [refreshCount])
  return { data, error, isBusy: !data && !error }
}

/**
 * Return a function that downloads a response under the file name that the server gives.
 *
 * Unmounting the component cancels the download. `command` is the equivalent CLI command, which is suggested if the
 * transfer fails.
 */
export function useDownload(command: string) {
  const stop = useRef<AbortController>(undefined)
  useEffect(() => () => stop.current?.abort(), [])
  return async (path: string) => {
    stop.current = new AbortController()
    const response = await apiFetch(path, { signal: stop.current.signal })
    const file = await response.blob().catch(() => {
      const advice = `Try again, or use \`${command}\`.`
      throw new Problem(0, "page", "The export was interrupted, and no file was saved.", advice)
    })
    const name = /filename="(.+)"/.exec(response.headers.get("Content-Disposition") ?? "")?.[1] ?? "export"
    save({ name, content: () => file })
    return { text: `Saved as ${name}, ${bytes(file.size)}`, headers: response.headers }
  }
}

type Params = Record<string, Json>

export const runSql = (sql: string, params: Params, signal: AbortSignal) =>
  runLimited(() => post<SqlResponse>(analyticsPath("sql"), { sql, params }, { signal }), signal)

export const useSql = (sql: string | undefined, params: Params) =>
  useAsyncResult(sql === undefined ? null : JSON.stringify([sql, params]), (signal) =>
    runSql(sql!, params, signal),
  )

/** Load all saved items of one kind. A single page is enough for the maximum that a tenant can have. */
function useSavedItems<T>(route: string): Omit<Query<T[]>, "reload"> {
  const { data, error } = useQuery<{ items: T[] }>(analyticsPath(route, { limit: "500" }))
  return { data: data?.items, error }
}

export const useSavedQueries = () => useSavedItems<SavedQuery>("queries")
export const useDashboards = () => useSavedItems<Dashboard>("dashboards")
