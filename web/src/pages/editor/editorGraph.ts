/**
 * Converts between a workflow definition and an `EditorGraph`, the editable form that the canvas uses.
 *
 * Fields that the canvas does not know, such as policies and the fields of other tools, are preserved.
 *
 * A compensation is an edge in an `EditorGraph`. That edge, not the step's own `policy.undo`, is authoritative.
 */

import type { Definition, Json, WorkflowEdge, WorkflowNode } from "../../api"
import { allEdgesOf, finallyOf, isUndoEdge, withFinally, withUndo } from "../../graph/handlers"
import { type Point, portOf, type Positions, positionsOf } from "../../graph/layout"

export interface EditorStep {
  id: string
  position: Point
  data: { node: WorkflowNode }
  selected?: boolean
  /** Whether the step is a collapsed loop, whose body is hidden. */
  isFolded?: boolean
}

export interface EditorEdge {
  /** An ID that only the canvas uses. Edges in a definition do not need one. */
  id: string
  source: string
  target: string
  sourceHandle: string | null
  data: { edge: WorkflowEdge }
  selected?: boolean
}

export interface EditorGraph {
  steps: EditorStep[]
  edges: EditorEdge[]
  /** The definition without its steps and edges. */
  rest: Definition
  selectedNotes?: string[]
}

export const EMPTY_DEFINITION: Definition = { language: 2, nodes: [], edges: [] }

export const toEditorStep = (node: WorkflowNode, position: Point): EditorStep => ({
  id: node.id,
  position,
  data: { node },
})

export const labelOf = ({ id, data }: WorkflowNode) => (typeof data?.label === "string" && data.label) || id

let edgeNumber = 0

export function toEditorEdge(edge: WorkflowEdge): EditorEdge {
  const { source, target } = edge
  return { id: `edge ${++edgeNumber}`, source, target, sourceHandle: portOf(edge) || null, data: { edge } }
}

export function toEditorGraph(definition: Definition): EditorGraph {
  const { nodes, edges: _, ...rest } = definition
  const positions = positionsOf(definition)
  return {
    steps: (nodes ?? []).map((node) => toEditorStep(node, positions.get(node.id) ?? { x: 0, y: 0 })),
    edges: allEdgesOf(definition).map(toEditorEdge),
    rest,
  }
}

const nodeCache = new WeakMap<WorkflowNode, WorkflowNode>()

function nodeOf({ data: { node }, position }: EditorStep, undo: string | undefined): WorkflowNode {
  const isSame = (one?: WorkflowNode) =>
    one?.position?.x === position.x && one.position.y === position.y && withUndo(one, undo) === one
  if (isSame(node)) return node
  if (!isSame(nodeCache.get(node))) nodeCache.set(node, withUndo({ ...node, position }, undo))
  return nodeCache.get(node)!
}

const edgeCache = new WeakMap<WorkflowEdge, WorkflowEdge>()

export function edgeOf({ source, target, sourceHandle, data: { edge } }: EditorEdge): WorkflowEdge {
  const hasPort = (one: WorkflowEdge) => (portOf(one) || null) === sourceHandle
  const isSame = (one?: WorkflowEdge) => one?.source === source && one.target === target && hasPort(one)
  if (isSame(edge)) return edge
  if (!isSame(edgeCache.get(edge))) {
    const { condition: _, sourceHandle: __, ...others } = edge
    const ported = hasPort(edge) ? edge : { ...others, ...(sourceHandle ? { sourceHandle } : {}) }
    edgeCache.set(edge, { ...ported, source, target })
  }
  return edgeCache.get(edge)!
}

const definitionCache = new WeakMap<Definition, Definition>()

/**
 * Convert an `EditorGraph` to a definition.
 *
 * Unchanged steps, edges and lists retain their object identity. So does the whole definition if only the selection
 * has changed.
 */
export function definitionOf({ steps, edges, rest }: EditorGraph): Definition {
  const last = definitionCache.get(rest)
  const reuseIfEqual = <T>(next: T[], before?: T[] | null) =>
    before?.length === next.length && before.every((one, index) => one === next[index]) ? before : next
  const undos = new Map(edges.filter(isUndoEdge).map(({ source, target }) => [source, target]))
  const next = {
    ...rest,
    nodes: reuseIfEqual(
      steps.map((step) => nodeOf(step, undos.get(step.id))),
      last?.nodes,
    ),
    edges: reuseIfEqual(edges.filter((edge) => !isUndoEdge(edge)).map(edgeOf), last?.edges),
  }
  if (next.nodes === last?.nodes && next.edges === last.edges) return last
  definitionCache.set(rest, next)
  return next
}

/** Replace the settings of the step that has the ID of `node`. */
export function withStep(graph: EditorGraph, node: WorkflowNode): EditorGraph {
  const steps = graph.steps.map((step) => (step.id === node.id ? { ...step, data: { node } } : step))
  return { ...graph, steps }
}

export const idsOf = ({ steps }: EditorGraph) => new Set(steps.map(({ id }) => id))

/** Return an unused ID: `http`, then `http_2`, and so on. */
export function freeId(taken: ReadonlySet<string>, preferred: string): string {
  const name = taken.has(preferred) ? preferred.replace(/_\d+$/, "") : preferred
  let id = name
  for (let number = 2; taken.has(id); number++) id = `${name}_${number}`
  return id
}

export function withPositions(graph: EditorGraph, positions: Positions): EditorGraph {
  const steps = graph.steps.map((step) => {
    const at = positions.get(step.id)
    return at ? { ...step, position: at } : step
  })
  return { ...graph, steps }
}

/**
 * Update the finally step and the pinned results after steps change.
 *
 * `nameOf` returns a step's new ID, or undefined if it was removed.
 */
export function remapStepReferences(
  rest: Definition,
  nameOf: (step: string) => string | undefined,
): Definition {
  const finallyStep = finallyOf(rest)
  return remapPinnedResults(withFinally(rest, finallyStep && nameOf(finallyStep)), nameOf)
}

function remapPinnedResults(rest: Definition, nameOf: (step: string) => string | undefined): Definition {
  const samples = rest._samples as { results?: Record<string, Json> } | null | undefined
  const pins = Object.entries(samples?.results ?? {})
  if (pins.every(([step]) => nameOf(step) === step)) return rest
  const results = pins.flatMap(([step, value]) => (nameOf(step) === undefined ? [] : [[nameOf(step), value]]))
  const { results: _, ...others } = samples!
  const left = results.length ? { ...samples, results: Object.fromEntries(results) } : others
  const { _samples, ...without } = rest
  return Object.keys(left).length ? { ...rest, _samples: left } : without
}
