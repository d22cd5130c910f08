/** Run, try and correct without leaving the editor: what is started, what is asked before, and what came of it. */

import { createContext, use, useCallback, useMemo, useRef, useState } from "react"
import { at, type Definition, ENDED, type Execution, type Place, post, Problem } from "../../../api"
import { sentAhead } from "../../../files"
import { brief } from "../../../format"
import { portTaken } from "../../../graph/FlowEdge"
import type { StepData } from "../../../graph/StepNode"
import { sendable } from "../../../json"
import { hasMasks } from "../../../masks/classes"
import { useHide, useReader } from "../../../masks/Showing"
import { attempt } from "../../../parts/basics"
import { inputsOf } from "../../../parts/Fields"
import { useKey } from "../../../parts/Form"
import type { Source } from "../editing"
import { isFirstToSend, outcomesOf, staleIn, triedStep } from "./outcomes"
import { pinned, type Values } from "./samples"
import { useRuns } from "./useRuns"

/** What somebody wants started. `step` is tried alone, or with all that leads to it, or corrected. */
export type Wish =
  { kind: "run"; inputs?: Values } | { kind: "try" | "up to" | "correct"; step: string; inputs?: Values }

/** What has to be said before it is. */
export type Asking =
  | { about: "inputs"; wish: Wish }
  | { about: "writes" | "values"; wish: Wish; steps: Place[] }
  | { about: "source" }
  | { about: "pin"; step: string; then?: Wish }

export type Running = ReturnType<typeof useRunning>
export const RunningContext = createContext<Running | null>(null)
export const useRun = () => use(RunningContext)!

const EARLIER_MAX = 3

/** Whether steps read inputs that nothing declares: of a web hook, for one. */
const readsInputs = ({ language, nodes }: Definition) =>
  language === 2 && /\binputs\s*[.[?}]/.test(JSON.stringify(nodes?.map(({ data }) => data)))

/** `draftOf`: the workflow whose rights the steps have, if one may save it. */
export function useRunning(draft: string, definition: Definition, first?: string, draftOf?: string) {
  const reader = useReader()
  const hide = useHide()
  const { ids, runs, take, addTrial } = useRuns(draft, first, reader)
  /** The inputs last sent from here: marked ones come back as masks, and nobody should type them for each run. */
  const [typed, setTyped] = useState<Values>({})
  /** Runs from here that had not ended when the next began: their questions still stand in Decisions. */
  const [earlier, setEarlier] = useState<string[]>([])
  const [item, setItem] = useState(0)
  const [asking, setAsking] = useState<Asking>()
  const [isStarting, setStarting] = useState(false)
  const isUnderWay = useRef(false) // a second click may come before the first one is drawn
  const starts = useRef(0)
  const keyOf = useKey()

  const outcomes = useMemo(() => outcomesOf(runs, item), [runs, item])
  const staleIds = JSON.stringify([...staleIn(definition, outcomes)])
  const stale = useMemo(() => new Set<string>(JSON.parse(staleIds)), [staleIds])
  const results = pinned(definition, "results")
  const whole = runs.find((run) => !triedStep(run))
  const progress = runs.map(({ execution }) => `${execution.status} ${execution.steps_done}`).join()
  const source = useMemo(
    (): Source => ({ execution: ids.length ? ids : undefined, item, progress }),
    [ids, item, progress],
  )

  const last = Object.entries(sendable(runs[0]?.inputs ?? {}) as Values)
  const usable = last.flatMap(([name, value]) =>
    !hasMasks(value) ? [[name, value]] : Object.hasOwn(typed, name) ? [[name, typed[name]]] : [],
  )
  /** Those that are pinned, and for the others those of the last run. */
  const inputs: Values = { ...Object.fromEntries(usable), ...pinned(definition, "inputs") }
  /** Inputs of the last run that only the node has. */
  const masked = last.map(([name]) => name).filter((name) => !Object.hasOwn(inputs, name))
  /** Of a run that was started elsewhere: they may be a real order, which nobody runs again without a look. */
  const foreign = whole?.foreign
  const declared = inputsOf(definition)
  const lacksInputs = declared.length
    ? declared.some(
        ([name, { required, default: preset }]) =>
          required && preset === undefined && !(name in inputs) && !masked.includes(name),
      )
    : !runs.length && !Object.keys(inputs).length && readsInputs(definition)

  /** Throws what the node refuses. `send`: steps that may write. */
  const started = async (wish: Wish, send: string[] = []): Promise<void> => {
    const isWhole = wish.kind === "run" || wish.kind === "correct"
    const given = wish.inputs ?? (wish.kind === "run" ? inputs : undefined)
    const common = {
      workflow: definition,
      draft_of: draftOf,
      ...(given && { inputs: await sentAhead(given) }),
    }
    const [path, body] =
      wish.kind === "run" && !Object.keys(results).length
        ? ["/v1/executions", { ...common, tags: { from: "editor" } }]
        : [
            "/v1/trials",
            {
              ...common,
              send,
              ...(isWhole ? { to_end: true } : { up_to: wish.kind === "up to", item }),
              ...(wish.kind !== "run" && { step: wish.step, execution: source.execution }),
            },
          ]
    const { id } = await post<Execution>(
      path,
      { ...body, idempotency_key: keyOf([body, starts.current]) },
      { reason: reader.reason },
    )
    if (given) setTyped(given)
    starts.current++
    if (!isWhole) return addTrial(id, wish.step, wish.kind === "up to")
    const own = live.filter((run) => !run.foreign).map(({ execution }) => execution.id)
    setEarlier((before) => [...new Set([...before, ...own])].slice(-EARLIER_MAX))
    take(id)
  }

  /** A run sends what it has; a correction asks unless nothing of it can have been sent before, a trial always. */
  const isAsked = (wish: Wish, steps: string[]) =>
    wish.kind === "correct" ? !isFirstToSend(runs, definition, steps) : wish.kind !== "run"

  /** Starts it, or asks what has to be said before. Throws what else the node refuses. */
  const begin = async (wish: Wish) => {
    const isUnclear =
      wish.kind === "run" ? lacksInputs || foreign || masked.length > 0 : wish.kind !== "try" && lacksInputs
    if (isUnclear && !wish.inputs) return setAsking({ about: "inputs", wish })
    try {
      await started(wish)
      setAsking(undefined)
    } catch (error) {
      if (!(error instanceof Problem)) throw error
      const { code, places: steps } = error
      if (error.status === 403 && error.message.includes("reason needed]"))
        throw new Error("This takes a value whose class needs a reason: give it by Show, below the canvas.")
      const paths = steps.map(({ path }) => path)
      const isOfInputs = steps.every(({ path }) => /^inputs\b/.test(path))
      const wantsInputs = code === "inputs_invalid" || (code === "values_missing" && isOfInputs)
      if (wantsInputs && !wish.inputs) setAsking({ about: "inputs", wish })
      else if (code === "values_missing" && !wantsInputs) setAsking({ about: "values", wish, steps })
      else if (code !== "would_write") throw error
      else if (isAsked(wish, paths)) setAsking({ about: "writes", wish, steps })
      else {
        await started(wish, paths)
        setAsking(undefined)
      }
    }
  }
  const start = async (wish: Wish) => {
    if (isUnderWay.current) return
    isUnderWay.current = true
    setStarting(true)
    await attempt("", () => begin(wish))
    isUnderWay.current = false
    setStarting(false)
  }
  const live = runs.filter(({ execution }) => !ENDED.has(execution.status))
  const stop = (those = live.map(({ execution }) => execution.id)) =>
    attempt("Cancelling", () =>
      Promise.all(those.map((id) => post(at("executions", id, "cancel"), { reason: "from the editor" }))),
    )
  const forget = useCallback((id: string) => setEarlier((before) => before.filter((one) => one !== id)), [])

  const looks = useMemo(() => {
    const found = new Map<string, Partial<StepData>>()
    for (const [id, { status, took, attempt, rounds, waitsFor, value, error }] of outcomes)
      found.set(id, {
        status,
        took,
        attempt,
        note: waitsFor === `signal approval:${id}` ? "waits for an answer" : waitsFor,
        runs: rounds?.join("/"),
        value: value === undefined ? undefined : brief(value),
        error: error?.message.replace(/^(error executing node \S+|\w+\.\S+): /, ""), // where, the canvas says itself
        port: portTaken(value),
        isStale: stale.has(id),
      })
    for (const [id, value] of Object.entries(results))
      found.set(id, { ...found.get(id), value: brief(value), isPinned: true })
    return found
  }, [outcomes, stale, results])
  const look = useCallback((step: string) => looks.get(step), [looks])

  return {
    runs,
    whole,
    outcomes,
    stale,
    source,
    look,
    item,
    setItem,
    take: (id: string) => {
      hide()
      setTyped({})
      take(id)
    },
    inputs,
    masked,
    foreign,
    isStarting,
    isLive: live.length > 0,
    start,
    begin,
    started,
    stop,
    earlier: earlier.filter((id) => !ids.includes(id)),
    forget,
    asking,
    setAsking,
  }
}
