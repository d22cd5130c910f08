/** Questions to the tables. One may take a core for seconds, so none is asked again because the cluster has changed. */

import { createContext, useCallback, useContext, useEffect, useRef, useState } from "react"
import { ask, get, type Json, post, Problem } from "../../api"
import { save } from "../../files"
import { bytes } from "../../format"
import { useVisible } from "../../live"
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
export function pathWith(path: string, parameters: Parameters = {}): string {
  const given = Object.entries(parameters).filter((entry): entry is [string, string] => !!entry[1])
  return given.length ? `${path}?${new URLSearchParams(given)}` : path
}

export const pathOf = (route: string, parameters?: Parameters) =>
  pathWith(`/v1/analytics/${route}`, parameters)

export const useAnswer = <T>(path: string | null) =>
  useAsked(path, (signal) => inTurn(() => get<T>(path!, signal), signal))

/** Asks again so long after each answer, while somebody looks. */
export function useRenewed({ isBusy, reload }: Asked<unknown>, after_ms: number) {
  const isVisible = useVisible()
  useEffect(() => {
    if (!isVisible || isBusy) return
    const timer = setTimeout(reload, after_ms)
    return () => clearTimeout(timer)
  }, [isVisible, isBusy, reload, after_ms])
}

/** Saves an answer as the file that it names, unless its dialog is closed before. `command` would do the same. */
export function useDownload(command: string) {
  const stop = useRef<AbortController>(undefined)
  useEffect(() => () => stop.current?.abort(), [])
  return async (path: string) => {
    stop.current = new AbortController()
    const answer = await ask(path, { signal: stop.current.signal })
    const file = await answer.blob().catch(() => {
      const advice = `Try it again, or use \`${command}\`.`
      throw new Problem(0, "page", "The export broke off, and nothing was saved.", advice)
    })
    const name = /filename="(.+)"/.exec(answer.headers.get("Content-Disposition") ?? "")?.[1] ?? "export"
    save({ name, content: () => file })
    return { text: `Saved as ${name}, ${bytes(file.size)}`, headers: answer.headers }
  }
}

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
