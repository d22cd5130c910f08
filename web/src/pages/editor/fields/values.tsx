/** What the chosen step sees, as the node tells it, for all of its fields; and the value that a text has there. */

import { createContext, type ReactNode, use, useEffect, useMemo, useRef, useState } from "react"
import { type Json, post, type Problem, type WorkflowNode } from "../../../api"
import { useQuery } from "../../../live"
import type { Drawing } from "../drawing"
import { useEditing } from "../editing"
import { type StepType, typeOfStep } from "../steps/catalogue"
import { type Known, LEVEL_1 } from "./completing"
import { ARRAY_STEPS, atElement, type Names, type Path } from "./paths"
import { sketchOf } from "./sketches"

const PAUSE_MS = 150
const AGAIN_MS = 2000
/** Questions under way: a form of fifty rows leaves connections for the rest of the page. */
const ASKED_MAX = 3

export interface Look {
  names: Names
  /** The steps whose results are its inputs. */
  from: string[]
  missing: string[]
  cut: boolean
}

export interface Evaluated {
  value?: Json
  cut?: boolean
  error?: { message: string; position: number | null; missing: boolean }
}

export interface Values {
  step: string
  look: Look | undefined
  /** Why there is none. */
  refusal: string
  isArrayStep: boolean
  known: Known
  /** For the fields that are evaluated for each element. */
  knownAtElement: Known
  /** Another one whenever a text may have another value. */
  evaluate: (text: string, kind: string, field: string) => Promise<Evaluated>
  /** What joins the tree of values and the fields: the field that had the focus last, and the tree itself. */
  hands: { field?: { put: (path: Path) => void; focus: () => void }; focusTree?: () => void }
}

const ValuesContext = createContext<Values | null>(null)

/** Null in a form that is no step's. */
export const useValues = () => use(ValuesContext)

/** The same array for as long as its elements are the same. */
function useSame<T>(next: T[]): T[] {
  const kept = useRef(next)
  if (kept.current.length !== next.length || next.some((one, place) => one !== kept.current[place]))
    kept.current = next
  return kept.current
}

/** A step cannot read itself, nor what runs after it. */
function readable({ steps, edges }: Drawing, id: string): string[] {
  const targets = new Map<string, string[]>()
  for (const { source, target } of edges) targets.set(source, [...(targets.get(source) ?? []), target])
  const behind = new Set([id])
  for (const one of behind) for (const target of targets.get(one) ?? []) behind.add(target)
  return steps.map((step) => step.id).filter((one) => !behind.has(one))
}

/** Of steps that have no value yet, the fields that their types promise. */
function withSketches(look: Look, { steps, edges }: Drawing, step: string, types: StepType[]): Look {
  const missing = new Set(look.missing)
  const sketches = new Map(
    steps.flatMap(({ id, data }) => {
      const result = missing.has(id) ? typeOfStep(types, data.node)?.result : undefined
      return result && (result.items ?? result).properties ? [[id, sketchOf(result)] as const] : []
    }),
  )
  if (!sketches.size) return look
  const edge = edges.find(({ target }) => target === step)
  const input = edge && !edge.sourceHandle && !("input" in look.names) && sketches.get(edge.source)
  const node = { ...(look.names.node as object), ...Object.fromEntries(sketches) }
  const names = { ...look.names, node }
  return input ? { ...look, names: { ...names, input }, from: [edge.source] } : { ...look, names }
}

export function StepValues({ node, children }: { node: WorkflowNode; children: ReactNode }) {
  const { drawing, definition, level, source, types, functions } = useEditing()
  const step = node.id
  // What is typed in this step, and where steps stand, changes nothing of what it sees.
  const around = useSame<unknown>([
    step,
    node.type,
    JSON.stringify(source),
    drawing.rest,
    ...drawing.steps.map(({ id, data }) => id !== step && data.node),
    ...drawing.edges.flatMap((edge) => [edge.source, edge.target, edge.sourceHandle]),
  ])
  const where = useRef({})
  where.current = { workflow: definition, step, execution: source.execution, item: source.item }

  const [seen, setSeen] = useState<{ look?: Look; refusal: string }>({ refusal: "" })
  const isFirst = useRef(true)
  useEffect(() => {
    let isCurrent = true
    const ask = async () => {
      try {
        const look = await post<Look>("/v1/trials:look", where.current)
        if (isCurrent) setSeen({ look, refusal: "" })
      } catch (error) {
        if (!isCurrent) return
        const { message, isPassing } = error as Problem
        setSeen(({ look }) => ({ look: isPassing ? look : undefined, refusal: message }))
        if (isPassing) timer = setTimeout(ask, AGAIN_MS)
      }
    }
    let timer = setTimeout(ask, isFirst.current ? 0 : PAUSE_MS)
    isFirst.current = false
    return () => {
      isCurrent = false
      clearTimeout(timer)
    }
  }, [around])

  const isOwn = types.some((type) => type.name === node.type && "schema" in type)
  const readsSecrets = level === 2 && (node.type === "http" || node.type === "task" || isOwn)
  const { data: kept } = useQuery<{ secrets: { name: string }[] }>(readsSecrets ? "/v1/secrets" : null, {
    live: false,
  })
  const [hands] = useState<Values["hands"]>({})
  const evaluate = useMemo(
    (): Values["evaluate"] => (text, kind, field) =>
      post("/v1/trials:evaluate", { ...where.current, text, kind, field }),
    [around],
  )

  const values = useMemo((): Values => {
    const look = seen.look && withSketches(seen.look, drawing, step, types)
    const given = look?.names ?? {}
    const roots =
      level === 1
        ? ["input", "item", "node", "variables", "context"]
        : ["input", "inputs", "node", "item", "variables", "context", "execution"]
    if (level === 2) roots.push(...["index", "loop"].filter(() => "loop" in given || isInLoop(drawing, step)))
    if (readsSecrets) roots.push("secrets")
    const names: Names = Object.fromEntries(roots.map((name) => [name, given[name]]))
    const declared = Object.keys(drawing.rest.inputs ?? {})
    const keys = {
      node: readable(drawing, step),
      inputs: declared,
      context: declared,
      variables: drawing.steps.flatMap(({ data: { node: one } }) =>
        one.type === "variable" && typeof one.data?.var_name === "string" ? [one.data.var_name] : [],
      ),
      secrets: kept?.secrets.map(({ name }) => name) ?? [],
      loop: ["item", "index", "outer"],
      execution: ["id"],
    }
    const methods = functions.filter((told) => told.arguments)
    const known = { level, names, keys, ...(level === 1 ? LEVEL_1 : { functions, methods }) }
    const { index, items, ...others } = atElement(names)
    const own = { index, items, ...(node.type === "reduce" && { accumulator: undefined }) }
    const knownAtElement =
      level === 1
        ? { ...known, names: others, keys: { ...keys, variables: [...keys.variables, ...Object.keys(own)] } }
        : { ...known, names: { ...others, ...own } }
    const isArrayStep = ARRAY_STEPS.has(node.type ?? "")
    return {
      step,
      look,
      refusal: seen.refusal,
      isArrayStep,
      known,
      knownAtElement,
      evaluate,
      hands,
    }
  }, [around, seen, kept, types, functions, readsSecrets, evaluate])
  return <ValuesContext value={values}>{children}</ValuesContext>
}

/** Whether the port of a body leads to it. */
function isInLoop({ edges }: Drawing, id: string): boolean {
  const into = new Map<string, typeof edges>()
  for (const edge of edges) into.set(edge.target, [...(into.get(edge.target) ?? []), edge])
  const before = new Set([id])
  for (const one of before)
    for (const { source, sourceHandle } of into.get(one) ?? []) {
      if (sourceHandle === "item" || sourceHandle === "body") return true
      before.add(source)
    }
  return false
}

let asked = 0
const waiting: (() => void)[] = []

async function inTurn(work: () => Promise<void>) {
  if (asked < ASKED_MAX) asked++
  else await new Promise<void>((go) => waiting.push(go))
  try {
    await work()
  } finally {
    const next = waiting.pop() // the newest is what somebody types in
    if (next) next()
    else asked--
  }
}

/** The value of a text, a moment after it was typed. Until then that of the text before, as `text` says. */
export function useEvaluated(text: string | undefined, kind: string, field: string) {
  const evaluate = useValues()?.evaluate
  const [found, setFound] = useState<Evaluated & { text: string }>()
  useEffect(() => {
    if (text === undefined || !evaluate) return setFound(undefined)
    let isCurrent = true
    const ask = () =>
      inTurn(async () => {
        try {
          const answer = isCurrent && (await evaluate(text, kind, field))
          if (answer && isCurrent) setFound({ ...answer, text })
        } catch (error) {
          if (!isCurrent) return
          const { message, isPassing } = error as Problem
          setFound({ error: { message: `no value: ${message}`, position: null, missing: true }, text })
          if (isPassing) timer = setTimeout(ask, AGAIN_MS)
        }
      })
    let timer = setTimeout(ask, PAUSE_MS)
    return () => {
      isCurrent = false
      clearTimeout(timer)
    }
  }, [text, kind, field, evaluate])
  return text === undefined ? undefined : found
}
