/** Fetches the values that the selected step can read, shares them with its fields, and evaluates their text. */

import { createContext, type ReactNode, use, useEffect, useMemo, useRef, useState } from "react"
import { type Json, post, type Problem, type WorkflowNode } from "../../../api"
import { isUndoEdge } from "../../../graph/handlers"
import { ALWAYS_PORT } from "../../../graph/layout"
import { useQuery } from "../../../live"
import type { EditorGraph } from "../editorGraph"
import { useEditor } from "../editorContext"
import { itemsTemplateFor } from "../loopItems"
import type { StepType } from "../steps/catalogue"
import { type CompletionScope, LANGUAGE_1_BUILTINS } from "./completion"
import { findList } from "./lists"
import { ARRAY_STEPS, arrayIn, elementVariables, type Variables, type Path } from "./paths"
import { compensationInput, declaredOutputOf } from "./resultPlaceholders"

const DEBOUNCE_MS = 150
const RETRY_MS = 2000
/** This limit stops a form with fifty rows from using all of the browser's connections. */
const CONCURRENT_REQUESTS_MAX = 3

export interface StepScope {
  names: Variables
  /** The steps whose results are this step's inputs. */
  from: string[]
  missing: string[]
  cut: boolean
}

export interface EvaluationResult {
  value?: Json
  cut?: boolean
  error?: { message: string; position: number | null; missing: boolean }
}

export interface StepValuesState {
  step: string
  look: StepScope | undefined
  /** The error message if the values could not be loaded. */
  refusal: string
  isArrayStep: boolean
  known: CompletionScope
  /** The completion scope for fields that are evaluated once for each element. */
  knownAtElement: CompletionScope
  /** Evaluates a text. The function's identity changes whenever the result could change. */
  evaluate: (text: string, kind: string, field: string) => Promise<EvaluationResult>
  /** The handles that connect the input tree and the most recently focused field. */
  hands: { field?: { put: (path: Path) => void; focus: () => void }; focusTree?: () => void }
}

const ValuesContext = createContext<StepValuesState | null>(null)

/** Return the values of the selected step, or null outside a step's form. */
export const useStepValues = () => use(ValuesContext)

/** Return the previous array for as long as its elements are identical. */
function useStableArray<T>(next: T[]): T[] {
  const stored = useRef(next)
  if (stored.current.length !== next.length || next.some((one, index) => one !== stored.current[index]))
    stored.current = next
  return stored.current
}

/** Return the steps that a step can read: all except itself and those downstream of it. */
function readableSteps({ steps, edges }: EditorGraph, id: string): string[] {
  const targets = new Map<string, string[]>()
  for (const { source, target } of edges) targets.set(source, [...(targets.get(source) ?? []), target])
  const downstream = new Set([id])
  for (const one of downstream) for (const target of targets.get(one) ?? []) downstream.add(target)
  return steps.map((step) => step.id).filter((one) => !downstream.has(one))
}

/** Add placeholders, based on the result schemas, for the steps that have no value yet. */
function withPlaceholders(look: StepScope, graph: EditorGraph, step: string, types: StepType[]): StepScope {
  const missing = new Set(look.missing)
  const placeholders = new Map(
    graph.steps.flatMap(({ id, data }) => {
      const output = missing.has(id) ? declaredOutputOf(types, data.node) : undefined
      return output ? [[id, output] as const] : []
    }),
  )
  const edgeInto = (id: string | undefined) => graph.edges.find(({ target }) => target === id)
  const isCompensation = isUndoEdge(edgeInto(step) ?? {})
  if (!placeholders.size && !isCompensation) return look
  const inputOf = (id: string | undefined): Json | undefined => {
    const edge = edgeInto(id)
    if (edge && isUndoEdge(edge)) return compensationInput(placeholders.get(edge.source))
    return edge && (edge.sourceHandle ?? ALWAYS_PORT) === ALWAYS_PORT
      ? placeholders.get(edge.source)
      : undefined
  }
  const loop = graph.steps.find(({ id }) => id === enclosingLoop(graph, step))?.data.node
  const loopInput = inputOf(loop?.id)
  const readsMainList = loop?.type === "for_each" && loop.data?.items === itemsTemplateFor(loopInput)
  const item = readsMainList ? (arrayIn(loopInput) ?? findList(loopInput))?.items[0] : undefined
  const names = {
    ...(item !== undefined && { item, index: 0, loop: { item, index: 0 } }),
    ...look.names,
    node: { ...(look.names.node as object), ...Object.fromEntries(placeholders) },
  }
  const isKnown = isCompensation ? !!look.names.input : "input" in look.names
  const input = isKnown ? undefined : inputOf(step)
  return input ? { ...look, names: { ...names, input }, from: [edgeInto(step)!.source] } : { ...look, names }
}

export function StepValuesProvider({ node, children }: { node: WorkflowNode; children: ReactNode }) {
  const { graph, definition, level, source, types, functions } = useEditor()
  const step = node.id
  // Neither the step's own settings nor the positions of steps affect the values that it can read.
  const dependencies = useStableArray<unknown>([
    step,
    node.type,
    JSON.stringify({ ...source, inputs: undefined }),
    source.inputs,
    graph.rest,
    ...graph.steps.map(({ id, data }) => id !== step && data.node),
    ...graph.edges.flatMap((edge) => [edge.source, edge.target, edge.sourceHandle]),
  ])
  const request = useRef({})
  const { execution, item, inputs } = source
  request.current = { workflow: definition, step, execution, item, inputs }

  const [loaded, setLoaded] = useState<{ look?: StepScope; refusal: string }>({ refusal: "" })
  const isFirst = useRef(true)
  useEffect(() => {
    let isCurrent = true
    const load = async () => {
      try {
        const look = await post<StepScope>("/v1/trials:look", request.current)
        if (isCurrent) setLoaded({ look, refusal: "" })
      } catch (error) {
        if (!isCurrent) return
        const { message, isPassing } = error as Problem
        setLoaded(({ look }) => ({ look: isPassing ? look : undefined, refusal: message }))
        if (isPassing) timer = setTimeout(load, RETRY_MS)
      }
    }
    let timer = setTimeout(load, isFirst.current ? 0 : DEBOUNCE_MS)
    isFirst.current = false
    return () => {
      isCurrent = false
      clearTimeout(timer)
    }
  }, [dependencies])

  const isOwn = types.some((type) => type.name === node.type && "schema" in type)
  const readsSecrets = level === 2 && (node.type === "http" || node.type === "task" || isOwn)
  const { data: stored } = useQuery<{ secrets: { name: string }[] }>(readsSecrets ? "/v1/secrets" : null, {
    gap_ms: 3000,
  })
  const [hands] = useState<StepValuesState["hands"]>({})
  const evaluate = useMemo(
    (): StepValuesState["evaluate"] => (text, kind, field) =>
      post("/v1/trials:evaluate", { ...request.current, text, kind, field }),
    [dependencies],
  )

  const values = useMemo((): StepValuesState => {
    const look = loaded.look && withPlaceholders(loaded.look, graph, step, types)
    const given = look?.names ?? {}
    const roots =
      level === 1
        ? ["input", "item", "node", "variables", "context"]
        : ["input", "inputs", "node", "item", "variables", "context", "execution"]
    if (level === 2)
      roots.push(
        ...["index", "loop"].filter(() => "loop" in given || enclosingLoop(graph, step) !== undefined),
      )
    if (readsSecrets) roots.push("secrets")
    const names: Variables = Object.fromEntries(roots.map((name) => [name, given[name]]))
    const declared = Object.keys(graph.rest.inputs ?? {})
    const keys = {
      node: readableSteps(graph, step),
      inputs: declared,
      context: declared,
      variables: graph.steps.flatMap(({ data: { node: one } }) =>
        one.type === "variable" && typeof one.data?.var_name === "string" ? [one.data.var_name] : [],
      ),
      secrets: stored?.secrets.map(({ name }) => name) ?? [],
      loop: ["item", "index", "outer"],
      execution: ["id"],
    }
    const methods = functions.filter((doc) => doc.arguments)
    const known = { level, names, keys, ...(level === 1 ? LANGUAGE_1_BUILTINS : { functions, methods }) }
    const { index, items, ...others } = elementVariables(names)
    const own = { index, items, ...(node.type === "reduce" && { accumulator: undefined }) }
    const knownAtElement =
      level === 1
        ? { ...known, names: others, keys: { ...keys, variables: [...keys.variables, ...Object.keys(own)] } }
        : { ...known, names: { ...others, ...own } }
    const isArrayStep = ARRAY_STEPS.has(node.type ?? "")
    return {
      step,
      look,
      refusal: loaded.refusal,
      isArrayStep,
      known,
      knownAtElement,
      evaluate,
      hands,
    }
  }, [dependencies, loaded, stored, types, functions, readsSecrets, evaluate])
  return <ValuesContext value={values}>{children}</ValuesContext>
}

/** Return the nearest loop whose body port leads to the step. */
function enclosingLoop({ edges }: EditorGraph, id: string): string | undefined {
  const into = new Map<string, typeof edges>()
  for (const edge of edges) into.set(edge.target, [...(into.get(edge.target) ?? []), edge])
  const upstream = new Set([id])
  for (const one of upstream)
    for (const { source, sourceHandle } of into.get(one) ?? []) {
      if (sourceHandle === "item" || sourceHandle === "body") return source
      upstream.add(source)
    }
  return undefined
}

let activeRequests = 0
const waiting: (() => void)[] = []

async function withRequestSlot(work: () => Promise<void>) {
  if (activeRequests < CONCURRENT_REQUESTS_MAX) activeRequests++
  else await new Promise<void>((go) => waiting.push(go))
  try {
    await work()
  } finally {
    const next = waiting.pop() // newest first, because that is the field being edited
    if (next) next()
    else activeRequests--
  }
}

/** Evaluate a text after a short delay. Until then, return the previous result, whose `text` identifies it. */
export function useEvaluation(text: string | undefined, kind: string, field: string) {
  const evaluate = useStepValues()?.evaluate
  const [found, setFound] = useState<EvaluationResult & { text: string }>()
  useEffect(() => {
    if (text === undefined || !evaluate) return setFound(undefined)
    let isCurrent = true
    const load = () =>
      withRequestSlot(async () => {
        try {
          const response = isCurrent && (await evaluate(text, kind, field))
          if (response && isCurrent) setFound({ ...response, text })
        } catch (error) {
          if (!isCurrent) return
          const { message, isPassing } = error as Problem
          setFound({ error: { message: `No preview: ${message}`, position: null, missing: true }, text })
          if (isPassing) timer = setTimeout(load, RETRY_MS)
        }
      })
    let timer = setTimeout(load, DEBOUNCE_MS)
    return () => {
      isCurrent = false
      clearTimeout(timer)
    }
  }, [text, kind, field, evaluate])
  return text === undefined ? undefined : found
}
