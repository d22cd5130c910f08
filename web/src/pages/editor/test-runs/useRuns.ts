/** Tracks the executions whose values are shown on the steps, and polls each one until it ends. */

import { useCallback, useEffect, useMemo, useRef, useState } from "react"
import { apiPath, type Definition, ENDED, type Execution, get, type Json, type Problem } from "../../../api"
import { onChange } from "../../../live"
import type { MaskedDataReader } from "../../../masks/reader"
import { type Run, type TestRunDetails, testedStep } from "./outcomes"
import { sourceOfTestRun } from "./testRunSource"

/** The number of executions that the server searches for a value. */
const RUNS_MAX = 10
const RERUN_CHAIN_MAX = 20
const POLL_WAIT_S = 0.4
const RETRY_MS = 2000
const STORAGE_KEY = "thaiyyal.runs"
const DRAFTS_MAX = 100

/**
 * Return the execution IDs of each draft, with the latest draft last.
 *
 * Only IDs are stored, so a user who may not read an execution learns nothing from them.
 */
function loadRunIds(): [string, string[]][] {
  try {
    return JSON.parse(localStorage.getItem(STORAGE_KEY) ?? "[]")
  } catch {
    return []
  }
}

function saveRunIds(draft: string, ids: string[]) {
  const others = loadRunIds().filter(([key]) => key !== draft)
  try {
    localStorage.setItem(STORAGE_KEY, JSON.stringify([...others.slice(-DRAFTS_MAX), [draft, ids]]))
  } catch {
    // Without storage, the editor simply has no values after a reload.
  }
}

function nextChange(signal: AbortSignal) {
  return new Promise<void>((resolve) => {
    const done = () => {
      unsubscribe()
      signal.removeEventListener("abort", done)
      resolve()
    }
    const unsubscribe = onChange(done)
    signal.addEventListener("abort", done)
  })
}

/** Compute `Run.foreign`. If the start of a chain of reruns cannot be found, treat it as external. */
async function findExternalOrigin(execution: Execution, isTestRun: boolean, signal: AbortSignal) {
  let first = execution
  for (let depth = 0; isTestRun && first.tags.trial && first.tags.corrects; depth++) {
    const id = first.tags.corrects
    if (depth === RERUN_CHAIN_MAX) return id
    try {
      first = await get<Execution>(apiPath("executions", id), signal)
    } catch (error) {
      if (signal.aborted || (error as Problem).isPassing) throw error
      return id
    }
  }
  const beganAsTestRun = first === execution ? isTestRun : first.tags.trial === "*"
  const isOwn = first.tags.from === "editor" || beganAsTestRun
  return isOwn && !first.origin ? undefined : first.id
}

/** Report the run whenever it may have advanced. Report undefined if it is missing, or this user cannot read it. */
async function watchRun(
  id: string,
  reader: MaskedDataReader,
  signal: AbortSignal,
  onUpdate: (run: Run | undefined) => void,
) {
  let submitted: { workflow: Definition; inputs: Record<string, Json> | null } | undefined
  let definition: Definition | undefined
  let from: { foreign?: string } | undefined
  for (let wait_s = 0; !signal.aborted;) {
    try {
      submitted ??= await reader.masked<NonNullable<typeof submitted>>(
        apiPath("executions", id, "definition"),
        signal,
      )
      const execution = await reader.get<Execution>(
        `${apiPath("executions", id)}?steps=1&wait_s=${wait_s}`,
        signal,
      )
      definition ??= sourceOfTestRun(submitted.workflow, execution.tags) ?? submitted.workflow
      const testRun =
        definition !== submitted.workflow
          ? await reader.get<TestRunDetails>(apiPath("trials", id), signal)
          : undefined
      from ??= { foreign: await findExternalOrigin(execution, !!testRun, signal) }
      const inputs = Object.entries(submitted.inputs ?? {}).filter(
        ([name]) => !(testRun && name.startsWith("$given:")),
      )
      if (signal.aborted) return
      onUpdate({
        isOpened: reader.isOpen,
        execution,
        definition,
        inputs: Object.fromEntries(inputs),
        testRun,
        ...from,
      })
      if (ENDED.has(execution.status)) return
      const isIdle = execution.status === "waiting" || execution.status === "paused"
      if (isIdle) await nextChange(signal)
      wait_s = isIdle ? 0 : POLL_WAIT_S
    } catch (error) {
      if (signal.aborted) return
      if (!(error as Problem).isPassing) return onUpdate(undefined)
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
    }
  }
}

/** Track the runs of a draft. `first` is the execution that the editor was opened with. */
export function useRuns(draft: string, first: string | undefined, reader: MaskedDataReader) {
  const [ids, setIds] = useState(() => new Map(loadRunIds()).get(draft) ?? (first ? [first] : []))
  const [runsById, setRunsById] = useState<Record<string, Run>>({})
  const watchers = useRef(new Map<string, AbortController>())
  useEffect(() => {
    if (ids.length) saveRunIds(draft, ids)
  }, [draft, ids])
  useEffect(() => {
    for (const [id, stop] of watchers.current)
      if (!ids.includes(id)) {
        stop.abort()
        watchers.current.delete(id)
        setRunsById(({ [id]: _, ...others }) => others)
      }
    for (const id of ids.filter((one) => !watchers.current.has(one))) {
      const stop = new AbortController()
      watchers.current.set(id, stop)
      void watchRun(id, reader, stop.signal, (run) =>
        run
          ? setRunsById((before) => ({ ...before, [id]: run }))
          : setIds((before) => before.filter((one) => one !== id)),
      )
    }
  }, [ids, reader])
  useEffect(() => {
    const all = watchers.current
    return () => {
      for (const stop of all.values()) stop.abort()
      all.clear()
    }
  }, [reader])

  const runs = useMemo(() => ids.flatMap((id) => runsById[id] ?? []), [ids, runsById])
  /** Use this execution as the only source of values. */
  const take = useCallback((id: string) => setIds([id]), [])
  /** Forget all runs, whose values no longer belong to the sample inputs. */
  const clear = () => {
    saveRunIds(draft, [])
    setIds([])
  }
  /** Add a test run, whose values take precedence. It may replace an earlier test of the step, but not the full run. */
  const addTestRun = (id: string, step: string, isUpTo: boolean) =>
    setIds((before) => {
      const isOutdated = (one: string) =>
        runsById[one] &&
        testedStep(runsById[one]) === step &&
        (isUpTo || Object.keys(runsById[one].testRun!.results).length < 2)
      const all = [id, ...before.filter((one) => one !== id && !isOutdated(one))]
      return all.length > RUNS_MAX ? all.toSpliced(-2, 1) : all
    })
  return { ids, runs, take, clear, addTestRun }
}
