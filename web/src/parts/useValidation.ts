/** What the node says about a definition, a moment after it was changed, by step and field. */

import { useEffect, useMemo, useState } from "react"
import { type Definition, type Json, type Place, post, type Problem } from "../api"
import { words } from "../format"
import { fromJson } from "../json"
import { onChange } from "../live"
import { inputsOf, isUnfinished } from "./Fields"

export interface Fault {
  step: string // empty: the workflow itself
  /** The name in the step's `data`; of the workflow itself, the whole path. */
  field: string
  /** All that follows the step: `data.cases[1].when`, `policy.queue`; of the workflow itself `inputs.size.default`. */
  path: string
  message: string
  /** Of the character at fault in the field's text: code points, from 0. */
  position?: number
}

export interface Verdict {
  /** It cannot be saved. */
  faults: Fault[]
  /** It is right, and this cluster would not run it at present. Each message ends with what to do. */
  obstacles: Fault[]
  warnings: Fault[]
  /** False: it is about the definition as it was before the last change, or the node has not answered. */
  isCurrent: boolean
}

/** `nodes[3].data.condition` -> the step at that place, and its field. */
export function faultOf(place: Place, definition: Definition): Fault {
  const found = placed(place, definition)
  const name = `'${found.step}' ` // it stands before the message already
  const message = found.message.startsWith(name) ? found.message.slice(name.length) : found.message
  return {
    ...found,
    message: place.advice ? `${message}. ${place.advice}` : message,
    position: place.position ?? undefined,
  }
}

function placed({ path, message }: Place, definition: Definition): Fault {
  const [, node, rest] = /^nodes\[(\d+)\]\.?(.*)/s.exec(path) ?? []
  if (node) {
    const field = /^data\.(\w+)/.exec(rest)?.[1] ?? ""
    return { step: definition.nodes?.[Number(node)]?.id ?? "", field, path: rest, message }
  }
  const edge = /^edges\[(\d+)\]/.exec(path)
  if (!edge) return { step: "", field: path, path, message }
  const step = definition.edges?.[Number(edge[1])]?.source ?? ""
  return { step, field: "", path: "", message: `its edge: ${message}` }
}

const UNFINISHED = "is no JSON yet"

/** Where in a value somebody is still writing. */
function unfinishedAt(value: unknown, path: string): string[] {
  if (isUnfinished(value as Json)) return [path]
  if (typeof value !== "object" || value === null) return []
  return Object.entries(value).flatMap(([key, part]) =>
    unfinishedAt(part, Array.isArray(value) ? `${path}[${key}]` : `${path}.${key}`),
  )
}

/** Fields that somebody is still writing: the node would take what stands there for an object. */
export function unfinishedIn(definition: Definition): Fault[] {
  const of = (step: string, path: string, what: string): Fault => {
    const field = step ? (/^data\.(\w+)/.exec(path)?.[1] ?? "") : path
    return { step, field, path, message: `${step && field ? words(field) : what} ${UNFINISHED}` }
  }
  return [
    ...(definition.nodes ?? []).flatMap(({ id, data, policy }) => [
      ...unfinishedAt(data, "data").map((path) => of(id, path, "its data")),
      ...unfinishedAt(policy, "policy").map((path) => of(id, path, "a value of its policy")),
    ]),
    ...inputsOf(definition).flatMap(([name, declaration]) =>
      unfinishedAt(declaration.default, `inputs.${name}.default`).map((path) =>
        of("", path, `The default of ${name}`),
      ),
    ),
    ...unfinishedAt(definition.policy, "policy").map((path) => of("", path, "A value of the policy")),
  ]
}

const texts = new WeakMap<object, string>()

/** A key changes one step: the text of the others is known. */
function textOf(part: unknown, shaped: () => unknown): string {
  if (typeof part !== "object" || part === null) return JSON.stringify(part)
  if (!texts.has(part)) texts.set(part, JSON.stringify(shaped()))
  return texts.get(part)!
}

/** Without what only the canvas reads: a step that is moved needs no new check. */
function checkedText({ _notes, nodes, edges, ...rest }: Definition): string {
  const steps = nodes?.map((node) => textOf(node, () => ({ ...node, position: undefined })))
  const members = [
    JSON.stringify(rest).slice(1, -1),
    steps && `"nodes":[${steps.join()}]`,
    edges !== undefined && `"edges":${textOf(edges, () => edges)}`,
  ]
  return `{${members.filter(Boolean).join()}}`
}

const NO_FAULTS: Fault[] = []
const PAUSE_MS = 350
const AGAIN_MS = 2000
/** What a node was started with, or has installed, is no change of the cluster's state: nobody tells of it. */
const UNTOLD_MS = 20_000

type Lists = Omit<Verdict, "isCurrent">

async function ask(text: string, cluster: boolean): Promise<Lists & { isPassing?: boolean }> {
  const workflow = fromJson(text) as Definition
  const at = (places: Place[] = []) => places.map((place) => faultOf(place, workflow))
  try {
    const answer = await post<Record<string, Place[] | undefined>>("/v1/workflows:validate", {
      workflow,
      ...(cluster && { cluster }),
    })
    const warnings = [...at(answer.warnings), ...at(answer.unchecked)]
    return { faults: at(answer.problems), obstacles: at(answer.obstacles), warnings }
  } catch (error) {
    const { message, places = [], isPassing } = error as Problem
    const unchecked = at([{ path: "", message: `Not checked yet: ${message}` }])
    if (isPassing) return { faults: [], obstacles: [], warnings: unchecked, isPassing }
    return { faults: at(places.length ? places : [{ path: "", message }]), obstacles: [], warnings: [] }
  }
}

/** With `cluster` also whether the cluster would run it at present, which is asked again when that changes. */
export function useValidation(definition: Definition | undefined, cluster = false): Verdict | undefined {
  const [found, setFound] = useState<{ text?: string; lists: Lists }>()
  const text = useMemo(() => definition && checkedText(definition), [definition])
  const unfinished = useMemo(
    () => (text?.includes('"$unfinished"') ? unfinishedIn(fromJson(text) as Definition) : NO_FAULTS),
    [text],
  )
  const isFinished = !unfinished.length
  useEffect(() => {
    if (!text || !isFinished) return
    let isWanted = true
    let isDue = false
    let restsUntil = Infinity // a check is under way, or about to begin
    let last = ""
    const later = (ms: number) => {
      clearTimeout(timer)
      timer = setTimeout(check, ms)
    }
    const check = async () => {
      if (last && document.hidden) {
        isDue = false // it is asked when somebody looks again
        return later(UNTOLD_MS)
      }
      const began = performance.now()
      restsUntil = Infinity
      isDue = false
      const { isPassing, ...lists } = await ask(text, cluster)
      if (!isWanted) return
      const said = JSON.stringify(lists)
      if (said !== last) setFound({ text: isPassing ? undefined : text, lists })
      last = said
      // a busy cluster changes all the time, and a big drawing takes the node a while
      const rest_ms = Math.max(AGAIN_MS, 10 * (performance.now() - began))
      restsUntil = performance.now() + rest_ms
      if (isPassing) later(AGAIN_MS)
      else if (cluster) later(isDue ? rest_ms : Math.max(rest_ms, UNTOLD_MS))
    }
    let timer = setTimeout(check, PAUSE_MS)
    const changed = () => {
      if (!isDue && restsUntil < Infinity) later(restsUntil - performance.now())
      isDue = true
    }
    const leave = cluster ? onChange(changed) : undefined
    return () => {
      isWanted = false
      clearTimeout(timer)
      leave?.()
    }
  }, [text, isFinished, cluster])
  const isCurrent = found?.text === text
  return useMemo(
    () =>
      unfinished.length
        ? { faults: unfinished, obstacles: [], warnings: [], isCurrent: true }
        : found && { ...found.lists, isCurrent },
    [unfinished, found, isCurrent],
  )
}
