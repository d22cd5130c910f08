/** Validates a definition on the node shortly after each edit, and maps the issues to steps and fields. */

import { useEffect, useMemo, useState } from "react"
import { type Definition, type Json, type ProblemLocation, post, type Problem } from "../api"
import { words } from "../format"
import { fromJson } from "../json"
import { onChange } from "../live"
import { inputsOf, isUnfinished } from "./fields/Fields"
import { type Remedy, splitRemedy } from "./remedies"

export interface ValidationIssue {
  step: string // Empty for an issue of the workflow itself.
  /** The key in the step's `data`, or the full path for an issue of the workflow itself. */
  field: string
  /** The path within the step (`data.cases[1].when`, `policy.queue`) or within the workflow (`inputs.size.default`). */
  path: string
  message: string
  /** The zero-based offset of the error in the field's text, in code points. */
  position?: number
  /** For an unknown key of the workflow, a step or an edge: its full path, such as `nodes[3].owner`. */
  unknownKey?: string
  /** The page that adds the missing secret, connection or integration. */
  remedy?: Remedy
}

export interface ValidationResult {
  /** Errors that prevent saving. */
  errors: ValidationIssue[]
  /** The reasons that this cluster cannot run a valid definition right now. Each message ends with advice. */
  obstacles: ValidationIssue[]
  warnings: ValidationIssue[]
  /** False if the result predates the last edit, or if the node has not responded. */
  isCurrent: boolean
}

/** Matches the path of a key that is directly on the workflow, a step or an edge. */
export const OWN_KEY = /^(?:(nodes|edges)\[(\d+)\]\.)?([^.[]+)$/

/** Resolve a problem's path, such as `nodes[3].data.condition`, to a step and a field. */
export function toValidationIssue(place: ProblemLocation, definition: Definition): ValidationIssue {
  const found = locateIssue(place, definition)
  const name = `'${found.step}' ` // The step's name is already shown before the message.
  const message = found.message.startsWith(name) ? found.message.slice(name.length) : found.message
  return {
    ...found,
    ...splitRemedy(place.advice ? `${message}. ${place.advice}` : message),
    position: place.position ?? undefined,
    unknownKey: message.includes("unknown key ") && OWN_KEY.test(place.path) ? place.path : undefined,
  }
}

function locateIssue({ path, message }: ProblemLocation, definition: Definition): ValidationIssue {
  const [, node, rest] = /^nodes\[(\d+)\]\.?(.*)/s.exec(path) ?? []
  if (node) {
    const field = /^data\.(\w+)/.exec(rest)?.[1] ?? ""
    return { step: definition.nodes?.[Number(node)]?.id ?? "", field, path: rest, message }
  }
  const edge = /^edges\[(\d+)\]/.exec(path)
  if (!edge) return { step: "", field: path, path, message }
  const step = definition.edges?.[Number(edge[1])]?.source ?? ""
  return { step, field: "", path: "", message: `outgoing edge: ${message}` }
}

const UNFINISHED = "is not valid JSON"

/** Return the paths of the incomplete JSON inside a value. */
function unfinishedAt(value: unknown, path: string): string[] {
  if (isUnfinished(value as Json)) return [path]
  if (typeof value !== "object" || value === null) return []
  return Object.entries(value).flatMap(([key, part]) =>
    unfinishedAt(part, Array.isArray(value) ? `${path}[${key}]` : `${path}.${key}`),
  )
}

/** Return an issue for each field with incomplete JSON. The node would accept its wrapper as an ordinary object. */
export function unfinishedIn(definition: Definition): ValidationIssue[] {
  const of = (step: string, path: string, what: string): ValidationIssue => {
    const field = step ? (/^data\.(\w+)/.exec(path)?.[1] ?? "") : path
    return { step, field, path, message: `${step && field ? words(field) : what} ${UNFINISHED}` }
  }
  return [
    ...(definition.nodes ?? []).flatMap(({ id, data, policy }) => [
      ...unfinishedAt(data, "data").map((path) => of(id, path, "a setting")),
      ...unfinishedAt(policy, "policy").map((path) => of(id, path, "a policy setting")),
    ]),
    ...inputsOf(definition).flatMap(([name, declaration]) =>
      unfinishedAt(declaration.default, `inputs.${name}.default`).map((path) =>
        of("", path, `The default of ${name}`),
      ),
    ),
    ...unfinishedAt(definition.policy, "policy").map((path) => of("", path, "A policy setting")),
  ]
}

const texts = new WeakMap<object, string>()

/** Serialize part of a definition, cached by identity, because a keystroke changes only one step. */
function cachedJson(part: unknown, shaped: () => unknown): string {
  if (typeof part !== "object" || part === null) return JSON.stringify(part)
  if (!texts.has(part)) texts.set(part, JSON.stringify(shaped()))
  return texts.get(part)!
}

/** Serialize a definition without its canvas-only fields, so that moving a step does not trigger validation. */
function serializeForValidation({ _notes, nodes, edges, ...rest }: Definition): string {
  const steps = nodes?.map((node) => cachedJson(node, () => ({ ...node, position: undefined })))
  const members = [
    JSON.stringify(rest).slice(1, -1),
    steps && `"nodes":[${steps.join()}]`,
    edges !== undefined && `"edges":${cachedJson(edges, () => edges)}`,
  ]
  return `{${members.filter(Boolean).join()}}`
}

const NO_ISSUES: ValidationIssue[] = []
const DEBOUNCE_MS = 350
const RETRY_MS = 2000
/** Polling is needed because a node's startup options and installed software produce no change events. */
const POLL_INTERVAL_MS = 20_000

type IssueLists = Omit<ValidationResult, "isCurrent">

async function validate(text: string, cluster: boolean): Promise<IssueLists & { isPassing?: boolean }> {
  const workflow = fromJson(text) as Definition
  const at = (places: ProblemLocation[] = []) => places.map((place) => toValidationIssue(place, workflow))
  try {
    const response = await post<Record<string, ProblemLocation[] | undefined>>("/v1/workflows:validate", {
      workflow,
      ...(cluster && { cluster }),
    })
    const warnings = [...at(response.warnings), ...at(response.unchecked)]
    return { errors: at(response.problems), obstacles: at(response.obstacles), warnings }
  } catch (error) {
    const { message, places = [], isPassing } = error as Problem
    const unchecked = at([{ path: "", message: `Not validated yet: ${message}` }])
    if (isPassing) return { errors: [], obstacles: [], warnings: unchecked, isPassing }
    return { errors: at(places.length ? places : [{ path: "", message }]), obstacles: [], warnings: [] }
  }
}

/**
 * Validate a definition. With `cluster`, also check that the cluster can run it, and check again when the cluster
 * changes.
 */
export function useValidation(
  definition: Definition | undefined,
  cluster = false,
): ValidationResult | undefined {
  const [found, setFound] = useState<{ text?: string; lists: IssueLists }>()
  const text = useMemo(() => definition && serializeForValidation(definition), [definition])
  const unfinished = useMemo(
    () => (text?.includes('"$unfinished"') ? unfinishedIn(fromJson(text) as Definition) : NO_ISSUES),
    [text],
  )
  const isFinished = !unfinished.length
  useEffect(() => {
    if (!text || !isFinished) return
    let isActive = true
    let isDue = false
    let cooldownUntil = Infinity // Infinity while a check is running or about to start.
    let last = ""
    const schedule = (ms: number) => {
      clearTimeout(timer)
      timer = setTimeout(check, ms)
    }
    const check = async () => {
      if (last && document.hidden) {
        isDue = false // Checked when the page is visible again.
        return schedule(POLL_INTERVAL_MS)
      }
      const startedAt = performance.now()
      cooldownUntil = Infinity
      isDue = false
      const { isPassing, ...lists } = await validate(text, cluster)
      if (!isActive) return
      const serialized = JSON.stringify(lists)
      if (serialized !== last) setFound({ text: isPassing ? undefined : text, lists })
      last = serialized
      // Throttle, because a busy cluster changes constantly and a large workflow is slow to validate.
      const cooldown_ms = Math.max(RETRY_MS, 10 * (performance.now() - startedAt))
      cooldownUntil = performance.now() + cooldown_ms
      if (isPassing) schedule(RETRY_MS)
      else if (cluster) schedule(isDue ? cooldown_ms : Math.max(cooldown_ms, POLL_INTERVAL_MS))
    }
    let timer = setTimeout(check, DEBOUNCE_MS)
    const changed = () => {
      if (!isDue && cooldownUntil < Infinity) schedule(cooldownUntil - performance.now())
      isDue = true
    }
    const unsubscribe = cluster ? onChange(changed) : undefined
    return () => {
      isActive = false
      clearTimeout(timer)
      unsubscribe?.()
    }
  }, [text, isFinished, cluster])
  const isCurrent = found?.text === text
  return useMemo(
    () =>
      unfinished.length
        ? { errors: unfinished, obstacles: [], warnings: [], isCurrent: true }
        : found && { ...found.lists, isCurrent },
    [unfinished, found, isCurrent],
  )
}
