/** Questions to the tables. One may take a core for seconds, so none is asked again because the cluster has changed. */

import { createContext, useCallback, useContext, useEffect, useState } from "react"
import { get, type Json, post, type Problem } from "../../api"
import type { Dashboard, SavedQuery, SqlAnswer } from "./shapes"
import { turns } from "./turns"

const AGAIN_MS = 5000
/** `queries_of_tenant_max`: a third would wait at the node, and be refused after 10 s. */
const inTurn = turns(2)

/** How often somebody has asked for all that is shown once more. */
export const Round = createContext(0)

export interface Asked<T> {
  data?: T
  error?: Problem
  isBusy: boolean
  reload: () => void
}

/** What `work` gives, which `key` stands for; null asks nothing. An answer stays while the same is asked again. */
function useAsked<T>(key: string | null, work: (signal: AbortSignal) => Promise<T>): Asked<T> {
  const [own, setOwn] = useState(0)
  const round = useContext(Round) + own
  const [last, setLast] = useState<{ key: string; round: number; data?: T; error?: Problem }>()
  const reload = useCallback(() => setOwn((before) => before + 1), [])
  useEffect(() => {
    if (key === null) return
    const stop = new AbortController()
    let timer: number | undefined
    work(stop.signal).then(
      (data) => stop.signal.aborted || setLast({ key, round, data }),
      (error: Problem) => {
        if (stop.signal.aborted) return
        setLast((before) => ({ key, round, error, data: before?.key === key ? before.data : undefined }))
        if ([0, 401, 429, 503].includes(error.status) && error.isPassing) timer = setTimeout(reload, AGAIN_MS)
      },
    )
    return () => {
      stop.abort()
      clearTimeout(timer)
    }
  }, [key, round])
  const known = last?.key === key ? last : undefined
  return { data: known?.data, error: known?.error, isBusy: key !== null && known?.round !== round, reload }
}

export type Parameters = Record<string, string | undefined>

/** What is empty is left out. */
export function pathOf(route: string, parameters: Parameters = {}): string {
  const given = Object.entries(parameters).filter((entry): entry is [string, string] => !!entry[1])
  return `/v1/analytics/${route}${given.length ? `?${new URLSearchParams(given)}` : ""}`
}

export const useAnswer = <T>(path: string | null) =>
  useAsked(path, (signal) => inTurn(() => get<T>(path!, signal), signal))

type Params = Record<string, Json>

export const runSql = (sql: string, params: Params, signal: AbortSignal) =>
  inTurn(() => post<SqlAnswer>(pathOf("sql"), { sql, params }, { signal }), signal)

export const useSql = (sql: string | undefined, params: Params) =>
  useAsked(sql === undefined ? null : JSON.stringify([sql, params]), (signal) => runSql(sql!, params, signal))

/** One page holds all that a tenant may have. */
const useKept = <T>(route: string) =>
  useAsked(
    route,
    async (signal) => (await get<{ items: T[] }>(pathOf(route, { limit: "500" }), signal)).items,
  )

export const useSavedQueries = () => useKept<SavedQuery>("queries")
export const useDashboards = () => useKept<Dashboard>("dashboards")
