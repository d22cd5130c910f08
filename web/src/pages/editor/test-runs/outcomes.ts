/** Pure functions that derive each step's outcome from the last run and later test runs, and detect stale ones. */

import {
  type Definition,
  ENDED,
  type Execution,
  type Json,
  type Step,
  type StepError,
  type StepStatus,
  type WorkflowNode,
} from "../../../api"
import { allEdgesOf } from "../../../graph/handlers"
import { isLongNumber } from "../../../json"

/** The details that `GET /v1/trials/{id}` adds to the execution of a test run. */
export interface TestRunDetails {
  results: Record<string, Json>
  /** The steps that did not run because their result was supplied. */
  given: string[]
}

export interface Run {
  execution: Execution
  /** The definition at the time of the run. */
  definition: Definition
  inputs: Record<string, Json>
  testRun?: TestRunDetails
  /** Whether the results may contain classified values that the user has revealed. Inputs are never revealed. */
  isOpened?: boolean
  /** The execution that supplied the inputs, if it was started outside the editor: this one, or one that it reruns. */
  foreign?: string
}

export interface StepOutcome {
  status: StepStatus
  value?: Json
  error?: StepError
  took?: number
  attempt: number
  waitsFor: string
  /** The finished and total iterations of a step in a loop. */
  rounds?: [done: number, all: number]
  isGiven: boolean
  run: Run
}

const STATUS_PRIORITY: StepStatus[] = [
  "failed",
  "outcome_unknown",
  "running",
  "waiting",
  "queued",
  "cancelled",
  "completed",
  "skipped",
  "pending",
]
const FINISHED_STATUSES: ReadonlySet<StepStatus> = new Set(["completed", "failed", "skipped"])

function groupBy<T>(all: T[], keyOf: (one: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>()
  for (const one of all) groups.get(keyOf(one))?.push(one) ?? groups.set(keyOf(one), [one])
  return groups
}

const durationMs = ({ started_at, finished_at, usage }: Step) =>
  started_at && finished_at
    ? Date.parse(finished_at) - Date.parse(started_at) || (usage?.wall_s ?? 0) * 1000
    : 0

/** Combine all iterations of a step into one outcome. */
function outcomeOf(run: Run, id: string, iterations: Step[]): StepOutcome {
  const dominant = iterations.reduce((one, other) =>
    STATUS_PRIORITY.indexOf(other.status) < STATUS_PRIORITY.indexOf(one.status) ? other : one,
  )
  const { testRun, execution } = run
  const results = testRun && Object.hasOwn(testRun.results, id) ? testRun.results : execution.node_results
  const isGiven = !!testRun?.given.includes(id)
  return {
    status: dominant.status,
    value: Object.hasOwn(results, id) ? results[id] : undefined,
    error: dominant.status === "completed" ? undefined : (dominant.error ?? undefined),
    took: isGiven ? undefined : iterations.reduce((sum, iteration) => sum + durationMs(iteration), 0),
    attempt: iterations.reduce((most, { attempt }) => Math.max(most, attempt), 0),
    waitsFor: dominant.status === "waiting" ? (dominant.waits_for ?? "") : "",
    rounds:
      iterations.length > 1
        ? [iterations.filter(({ status }) => FINISHED_STATUSES.has(status)).length, iterations.length]
        : undefined,
    isGiven,
    run,
  }
}

/** Return the step that a test run targets, or undefined for a run of the whole workflow. */
export const testedStep = ({ execution: { tags }, testRun }: Run) =>
  !testRun || tags.trial === "*" ? undefined : tags.trial

const hasStarted = ({ status, attempt }: Step) => attempt > 0 || !["pending", "skipped"].includes(status)

/** Return the steps that these runs started. A started loop counts with its body, as not all iterations are reported. */
function startedSteps(runs: Run[]): Set<string> {
  const found = new Set<string>()
  for (const { execution, definition } of runs) {
    const started = new Set(execution.steps?.filter(hasStarted).map(({ id }) => id))
    const outgoing = groupBy(definition.edges ?? [], ({ source }) => source)
    const entries = definition.edges?.filter(
      ({ source, sourceHandle }) => started.has(source) && ["item", "body"].includes(sourceHandle ?? ""),
    )
    const bodies = new Set(entries?.map(({ target }) => target))
    for (const step of bodies) for (const { target } of outgoing.get(step) ?? []) bodies.add(target)
    for (const { id } of definition.nodes ?? []) if (started.has(id) || bodies.has(id)) found.add(id)
  }
  return found
}

/** Return whether any of the steps has started in these runs. */
export const hasRunAny = (runs: Run[], steps: string[]) => {
  const started = startedSteps(runs)
  return steps.some((step) => started.has(step))
}

/**
 * Return whether it is certain that a rerun would not repeat the writes of these steps.
 *
 * It is not certain if a step that ran is missing, because it may have been renamed. Nor is it certain if other
 * executions may have made the writes.
 */
export function isFirstToSend(runs: Run[], definition: Definition, steps: string[]): boolean {
  const fullRun = runs.find((run) => !testedStep(run))
  if (!fullRun || fullRun.foreign || fullRun.execution.tags.corrects || !ENDED.has(fullRun.execution.status))
    return false
  const stepIds = new Set(definition.nodes?.map(({ id }) => id))
  return [...startedSteps(runs)].every((step) => stepIds.has(step) && !steps.includes(step))
}

/**
 * Return the latest outcome of each step. `runs` is ordered newest first.
 *
 * The test run of one step does not affect the steps whose results were only supplied to it.
 */
export function outcomesOf(runs: Run[], item: number): Map<string, StepOutcome> {
  const found = new Map<string, StepOutcome>()
  for (const run of runs.toReversed()) {
    const stepIds = new Set(run.definition.nodes?.map(({ id }) => id))
    for (const [id, iterations] of groupBy(run.execution.steps ?? [], ({ id }) => id)) {
      const outcome = outcomeOf(run, id, iterations)
      if (stepIds.has(id) && !(outcome.isGiven && testedStep(run))) found.set(id, outcome)
    }
    for (const [id, value] of loopBodyResults(run, item)) {
      const outcome = found.get(id)
      if (outcome?.run === run && outcome.value === undefined) outcome.value = value
    }
  }
  return found
}

/** Yield the result of each loop body's last step for one item. The other results of iterations are not stored. */
function* loopBodyResults({ definition, execution }: Run, item: number): Generator<[string, Json]> {
  const outgoing = groupBy(definition.edges ?? [], ({ source }) => source)
  for (const { id, type } of definition.nodes ?? []) {
    const results = type === "for_each" && (execution.node_results[id] as { results?: Json[] })?.results
    if (!Array.isArray(results) || item >= results.length) continue
    const body = new Set(
      outgoing.get(id)?.flatMap((edge) => (edge.sourceHandle === "item" ? edge.target : [])),
    )
    for (const step of body) for (const { target } of outgoing.get(step) ?? []) body.add(target)
    const ends = [...body].filter((step) => !outgoing.has(step))
    if (ends.length === 1) yield [ends[0], results[item]]
  }
}

/** Serialize a value with sorted keys, so that equal values give equal text. */
const canonicalJson = (value: unknown) =>
  JSON.stringify(value, (_key, part: Json) =>
    typeof part === "object" && part !== null && !Array.isArray(part) && !isLongNumber(part)
      ? Object.fromEntries(Object.entries(part).sort(([one], [other]) => (one < other ? -1 : 1)))
      : part,
  )

const settingsCache = new WeakMap<object, string>()

/** Serialize the settings that determine a step's result. The text is cached by the identity of `data`. */
function settingsOf({ type, data }: WorkflowNode): string {
  if (!data) return `${type} {}`
  if (!settingsCache.has(data)) settingsCache.set(data, canonicalJson({ ...data, label: undefined }))
  return `${type} ${settingsCache.get(data)}`
}

const fingerprintCache = new WeakMap<Definition, Map<string, string>>()

/** Return a fingerprint of each step's settings and incoming edges. */
function stepFingerprints(definition: Definition): Map<string, string> {
  let found = fingerprintCache.get(definition)
  if (!found) {
    const incoming = groupBy(definition.edges ?? [], ({ target }) => target)
    const sources = (id: string) =>
      incoming
        .get(id)
        ?.map(({ source, sourceHandle, condition }) => [source, sourceHandle ?? condition ?? ""])
    found = new Map(definition.nodes?.map((node) => [node.id, `${settingsOf(node)} ${sources(node.id)}`]))
    fingerprintCache.set(definition, found)
  }
  return found
}

/** Return the steps that were edited after they ran, and the downstream steps whose results are outdated. */
export function findStaleSteps(definition: Definition, outcomes: Map<string, StepOutcome>): Set<string> {
  if (!outcomes.size) return new Set()
  const present = stepFingerprints(definition)
  const stale = new Set(
    [...outcomes].flatMap(([id, { run }]) =>
      stepFingerprints(run.definition).get(id) === present.get(id) ? [] : id,
    ),
  )
  const edges = definition.edges ?? []
  const ranAt = (id: string) => outcomes.get(id)?.run.execution.id ?? "" // execution IDs sort by time
  for (const { source, target } of edges)
    if (outcomes.has(target) && ranAt(source) > ranAt(target)) stale.add(target)
  const outgoing = groupBy(edges, ({ source }) => source)
  for (const id of stale)
    for (const { target } of outgoing.get(id) ?? []) if (outcomes.has(target)) stale.add(target)
  return stale
}

/** Return whether a step is in the body of a `for_each`. */
export function isInLoop(definition: Definition, step: string): boolean {
  const loops = new Set(definition.nodes?.flatMap(({ id, type }) => (type === "for_each" ? id : [])))
  if (!loops.size) return false
  const incoming = groupBy(allEdgesOf(definition), ({ target }) => target)
  const upstream = new Set([step])
  for (const id of upstream)
    for (const { source, sourceHandle } of incoming.get(id) ?? []) {
      if (sourceHandle === "item" && loops.has(source)) return true
      upstream.add(source)
    }
  return false
}
