/** Starts runs, test runs and reruns from the editor, and tracks their prompts and results. */

import { createContext, use, useCallback, useMemo, useRef, useState } from "react"
import { type Definition, ENDED, type Execution, type ProblemLocation, post, Problem } from "../../../api"
import { uploadFilesIfLarge } from "../../../files"
import { brief } from "../../../format"
import { portTaken } from "../../../graph/FlowEdge"
import type { StepData } from "../../../graph/StepNode"
import { sendable } from "../../../json"
import { hasMasks } from "../../../masks/dataClasses"
import { useHide, useReader } from "../../../masks/RevealScope"
import { runWithToast } from "../../../components/basics"
import { inputsOf } from "../../../components/fields/Fields"
import { useIdempotencyKey } from "../../../components/Form"
import type { Trigger } from "../../../triggers/useWorkflowTriggers"
import { fetchRequestInputs, useRequestInputs } from "../../../triggers/webhooks/useRequestInputs"
import type { SampleSource } from "../editorContext"
import { isFirstToSend, outcomesOf, findStaleSteps, testedStep } from "./outcomes"
import { capturedRequest, pinnedValues, type SampleValues } from "./samples"
import { useRuns } from "./useRuns"

/** A request to run the workflow, test one step, run up to a step, or rerun from a step. */
export type RunRequest =
  | { kind: "run"; inputs?: SampleValues }
  | { kind: "try" | "up to" | "correct"; step: string; inputs?: SampleValues }

/** A dialog that the user must complete before a run starts. */
export type RunPrompt =
  | { about: "inputs"; runRequest: RunRequest }
  | { about: "writes" | "values"; runRequest: RunRequest; steps: ProblemLocation[] }
  | { about: "source" }
  | { about: "pin"; step: string; then?: RunRequest }

export type RunController = ReturnType<typeof useRunController>
export const RunContext = createContext<RunController | null>(null)
export const useRun = () => use(RunContext)!

const EARLIER_RUNS_MAX = 3

/** Return whether any step reads `inputs`. They may be undeclared, as with a webhook. */
const readsInputs = ({ language, nodes }: Definition) =>
  language === 2 && /\binputs\s*[.[?}]/.test(JSON.stringify(nodes?.map(({ data }) => data)))

interface RunOptions {
  /** The execution that the editor was opened with. */
  first?: string
  /** The workflow whose permissions the steps get, if the user may save it. */
  draftOf?: string
  /** The webhook whose input mapping applies to a captured request. */
  webhook?: Trigger
}

/** Manage the runs of a draft. */
export function useRunController(
  draft: string,
  definition: Definition,
  { first, draftOf, webhook }: RunOptions,
) {
  const reader = useReader()
  const hide = useHide()
  const { ids, runs, take, clear, addTestRun } = useRuns(draft, first, reader)
  /** The inputs that were last sent. Classified ones come back masked, and users should not have to retype them. */
  const [typed, setTyped] = useState<SampleValues>({})
  /** The runs that were still active when the next one started. Their approvals are still pending. */
  const [earlier, setEarlier] = useState<string[]>([])
  const [item, setItem] = useState(0)
  const [runPrompt, setRunPrompt] = useState<RunPrompt>()
  const [isStarting, setStarting] = useState(false)
  const isRequestPending = useRef(false) // a second click can arrive before the next render
  const starts = useRef(0)
  const keyOf = useIdempotencyKey()

  const outcomes = useMemo(() => outcomesOf(runs, item), [runs, item])
  const staleIds = JSON.stringify([...findStaleSteps(definition, outcomes)])
  const stale = useMemo(() => new Set<string>(JSON.parse(staleIds)), [staleIds])
  const results = pinnedValues(definition, "results")
  const whole = runs.find((run) => !testedStep(run))
  const progress = runs.map(({ execution }) => `${execution.status} ${execution.steps_done}`).join()
  const request = capturedRequest(definition)
  const captured = useRequestInputs(request, definition, webhook)
  const source = useMemo(
    (): SampleSource => ({
      execution: ids.length ? ids : undefined,
      inputs: captured.inputs,
      item,
      progress,
    }),
    [ids, captured.inputs, item, progress],
  )

  const last = Object.entries(sendable((!request && runs[0]?.inputs) || {}) as SampleValues)
  const usable = last.flatMap(([name, value]) =>
    !hasMasks(value) ? [[name, value]] : Object.hasOwn(typed, name) ? [[name, typed[name]]] : [],
  )
  /** The inputs of the captured request, or else those of the last run, overridden by the pinned inputs. */
  const inputs: SampleValues = captured.inputs ?? {
    ...Object.fromEntries(usable),
    ...pinnedValues(definition, "inputs"),
  }
  /** The names of the last run's inputs whose values only the server has. */
  const masked = last.map(([name]) => name).filter((name) => !Object.hasOwn(inputs, name))
  /** Set if the inputs come from a run outside the editor. They may be real data, so the user must review them. */
  const foreign = request ? undefined : whole?.foreign
  const declared = inputsOf(definition)
  const lacksInputs = declared.length
    ? declared.some(
        ([name, { required, default: preset }]) =>
          required && preset === undefined && !(name in inputs) && !masked.includes(name),
      )
    : !runs.length && !Object.keys(inputs).length && readsInputs(definition)

  const rememberActiveRuns = () => {
    const own = live.filter((run) => !run.foreign).map(({ execution }) => execution.id)
    setEarlier((before) => [...new Set([...before, ...own])].slice(-EARLIER_RUNS_MAX))
  }

  /** Send the run request, and throw if the server rejects it. `send` lists the steps that may write. */
  const started = async (runRequest: RunRequest, send: string[] = []): Promise<void> => {
    const isFullRun = runRequest.kind === "run" || runRequest.kind === "correct"
    const given =
      runRequest.inputs ??
      (request
        ? await fetchRequestInputs(request, definition, webhook)
        : runRequest.kind === "run"
          ? inputs
          : undefined)
    const common = {
      workflow: definition,
      draft_of: draftOf,
      ...(given && { inputs: await uploadFilesIfLarge(given) }),
    }
    const [path, body] =
      runRequest.kind === "run" && !Object.keys(results).length
        ? ["/v1/executions", { ...common, tags: { from: "editor" } }]
        : [
            "/v1/trials",
            {
              ...common,
              send,
              ...(isFullRun ? { to_end: true } : { up_to: runRequest.kind === "up to", item }),
              ...(runRequest.kind !== "run" && { step: runRequest.step, execution: source.execution }),
            },
          ]
    const { id } = await post<Execution>(
      path,
      { ...body, idempotency_key: keyOf([body, starts.current]) },
      { reason: reader.reason },
    )
    if (given) setTyped(given)
    starts.current++
    if (!isFullRun) return addTestRun(id, runRequest.step, runRequest.kind === "up to")
    rememberActiveRuns()
    take(id)
  }

  /**
   * A full run writes without confirmation, and a test run always needs it. A rerun needs it if it may repeat a
   * write.
   */
  const needsConfirmation = (runRequest: RunRequest, steps: string[]) =>
    runRequest.kind === "correct" ? !isFirstToSend(runs, definition, steps) : runRequest.kind !== "run"

  /** Start the run, or open the dialog that it needs first. Any other error is thrown. */
  const startRun = async (runRequest: RunRequest) => {
    const needsInputs =
      runRequest.kind === "run"
        ? lacksInputs || foreign || masked.length > 0
        : runRequest.kind !== "try" && lacksInputs
    const mayAskForInputs = !runRequest.inputs && !request
    if (needsInputs && mayAskForInputs) return setRunPrompt({ about: "inputs", runRequest })
    try {
      await started(runRequest)
      setRunPrompt(undefined)
    } catch (error) {
      if (!(error instanceof Problem)) throw error
      const { code, places: steps } = error
      if (error.status === 403 && error.message.includes("reason needed]"))
        throw new Error(
          "This run uses classified data that requires a reason. Reveal the data below the canvas, and enter a reason.",
        )
      const paths = steps.map(({ path }) => path)
      const isOfInputs = steps.every(({ path }) => /^inputs\b/.test(path))
      const wantsInputs = code === "inputs_invalid" || (code === "values_missing" && isOfInputs)
      if (wantsInputs && mayAskForInputs) setRunPrompt({ about: "inputs", runRequest })
      else if (code === "values_missing" && !wantsInputs) setRunPrompt({ about: "values", runRequest, steps })
      else if (code !== "would_write") throw error
      else if (needsConfirmation(runRequest, paths)) setRunPrompt({ about: "writes", runRequest, steps })
      else {
        await started(runRequest, paths)
        setRunPrompt(undefined)
      }
    }
  }
  const start = async (runRequest: RunRequest) => {
    if (isRequestPending.current) return
    isRequestPending.current = true
    setStarting(true)
    await runWithToast("", () => startRun(runRequest))
    isRequestPending.current = false
    setStarting(false)
  }
  const live = runs.filter(({ execution }) => !ENDED.has(execution.status))
  const forget = useCallback((id: string) => setEarlier((before) => before.filter((one) => one !== id)), [])

  const looks = useMemo(() => {
    const found = new Map<string, Partial<StepData>>()
    for (const [id, { status, took, attempt, rounds, waitsFor, value, error }] of outcomes)
      found.set(id, {
        status,
        took,
        attempt,
        note: waitsFor === `signal approval:${id}` ? "waiting for approval" : waitsFor,
        runs: rounds?.join("/"),
        value: value === undefined ? undefined : brief(value),
        // The canvas already shows which step failed.
        error: error?.message.replace(/^(error executing node \S+|\w+\.\S+): /, ""),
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
    live: live.map(({ execution }) => execution.id),
    /** The error with which the webhook would reject the captured request. */
    requestProblem: captured.problem?.status === 422 ? captured.problem : undefined,
    start,
    startRun,
    started,
    clear: () => {
      rememberActiveRuns()
      clear()
    },
    earlier: earlier.filter((id) => !ids.includes(id)),
    forget,
    runPrompt,
    setRunPrompt,
  }
}
