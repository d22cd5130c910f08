/** The executions whose values stand beside the steps, each followed until it has ended. */

import { useCallback, useEffect, useMemo, useRef, useState } from "react"
import { at, type Definition, ENDED, type Execution, get, type Json, type Problem } from "../../../api"
import { onChange } from "../../../live"
import type { Reader } from "../../../masks/reader"
import { type Run, type Tried, triedStep } from "./outcomes"
import { drawingOfTrial } from "./ran"

/** As many as the node looks through for a value. */
const RUNS_MAX = 10
const CORRECTIONS_MAX = 20
const LOOK_S = 0.4
const AGAIN_MS = 2000
const REMEMBERED = "thaiyyal.runs"
const DRAFTS_MAX = 100

/** By draft, the last one last. Ids only: who may not read an execution learns nothing by them. */
function remembered(): [string, string[]][] {
  try {
    return JSON.parse(localStorage.getItem(REMEMBERED) ?? "[]")
  } catch {
    return []
  }
}

function remember(draft: string, ids: string[]) {
  const others = remembered().filter(([key]) => key !== draft)
  try {
    localStorage.setItem(REMEMBERED, JSON.stringify([...others.slice(-DRAFTS_MAX), [draft, ids]]))
  } catch {
    // then a reload begins without values
  }
}

function nextChange(signal: AbortSignal) {
  return new Promise<void>((resolve) => {
    const done = () => {
      leave()
      signal.removeEventListener("abort", done)
      resolve()
    }
    const leave = onChange(done)
    signal.addEventListener("abort", done)
  })
}

/** See `Run.foreign`. Where the first of a row of corrections is not found, it may have been started elsewhere. */
async function foreignOf(execution: Execution, isTrial: boolean, signal: AbortSignal) {
  let first = execution
  for (let back = 0; isTrial && first.tags.trial && first.tags.corrects; back++) {
    const id = first.tags.corrects
    if (back === CORRECTIONS_MAX) return id
    try {
      first = await get<Execution>(at("executions", id), signal)
    } catch (error) {
      if (signal.aborted || (error as Problem).isPassing) throw error
      return id
    }
  }
  const isOwn = first.tags.from === "editor" || (first === execution ? isTrial : first.tags.trial === "*")
  return isOwn && !first.origin ? undefined : first.id
}

/** Tells of it whenever it may have got further; of undefined, if it is not there for this login. */
async function follow(id: string, reader: Reader, signal: AbortSignal, tell: (run: Run | undefined) => void) {
  let begun: { workflow: Definition; inputs: Record<string, Json> | null } | undefined
  let drawn: Definition | undefined
  let from: { foreign?: string } | undefined
  for (let wait_s = 0; !signal.aborted;) {
    try {
      begun ??= await reader.masked<NonNullable<typeof begun>>(at("executions", id, "definition"), signal)
      const execution = await reader.get<Execution>(
        `${at("executions", id)}?steps=1&wait_s=${wait_s}`,
        signal,
      )
      drawn ??= drawingOfTrial(begun.workflow, execution.tags) ?? begun.workflow
      const tried = drawn !== begun.workflow ? await reader.get<Tried>(at("trials", id), signal) : undefined
      from ??= { foreign: await foreignOf(execution, !!tried, signal) }
      const inputs = Object.entries(begun.inputs ?? {}).filter(
        ([name]) => !(tried && name.startsWith("$given:")),
      )
      if (signal.aborted) return
      tell({ isOpened: reader.isOpen, execution, drawn, inputs: Object.fromEntries(inputs), tried, ...from })
      if (ENDED.has(execution.status)) return
      const rests = execution.status === "waiting" || execution.status === "paused"
      if (rests) await nextChange(signal)
      wait_s = rests ? 0 : LOOK_S
    } catch (error) {
      if (signal.aborted) return
      if (!(error as Problem).isPassing) return tell(undefined)
      await new Promise((resolve) => setTimeout(resolve, AGAIN_MS))
    }
  }
}

/** `first`: the execution that the editor was opened with. */
export function useRuns(draft: string, first: string | undefined, reader: Reader) {
  const [ids, setIds] = useState(() => new Map(remembered()).get(draft) ?? (first ? [first] : []))
  const [known, setKnown] = useState<Record<string, Run>>({})
  const following = useRef(new Map<string, AbortController>())
  useEffect(() => {
    if (ids.length) remember(draft, ids)
  }, [draft, ids])
  useEffect(() => {
    for (const [id, stop] of following.current)
      if (!ids.includes(id)) {
        stop.abort()
        following.current.delete(id)
        setKnown(({ [id]: _, ...others }) => others)
      }
    for (const id of ids.filter((one) => !following.current.has(one))) {
      const stop = new AbortController()
      following.current.set(id, stop)
      void follow(id, reader, stop.signal, (run) =>
        run
          ? setKnown((before) => ({ ...before, [id]: run }))
          : setIds((before) => before.filter((one) => one !== id)),
      )
    }
  }, [ids, reader])
  useEffect(() => {
    const all = following.current
    return () => {
      for (const stop of all.values()) stop.abort()
      all.clear()
    }
  }, [reader])

  const runs = useMemo(() => ids.flatMap((id) => known[id] ?? []), [ids, known])
  /** All values come from this one. */
  const take = useCallback((id: string) => setIds([id]), [])
  /** Its values go before the others. The run of the whole drawing stays, an earlier trial of this step need not. */
  const addTrial = (id: string, step: string, isUpTo: boolean) =>
    setIds((before) => {
      const isOutdated = (one: string) =>
        known[one] &&
        triedStep(known[one]) === step &&
        (isUpTo || Object.keys(known[one].tried!.results).length < 2)
      const all = [id, ...before.filter((one) => one !== id && !isOutdated(one))]
      return all.length > RUNS_MAX ? all.toSpliced(-2, 1) : all
    })
  return { ids, runs, take, addTrial }
}
