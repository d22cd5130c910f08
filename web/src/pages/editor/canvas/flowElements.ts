/** Converts an `EditorGraph` to React Flow nodes and edges. Unchanged objects are reused, so they do not rerender. */

import type { Edge } from "@xyflow/react"
import { edgeStatusClass } from "../../../graph/FlowEdge"
import { canHaveUndo, finallyOf, handlersByStep, isUndoEdge } from "../../../graph/handlers"
import {
  bodyPortOf,
  groupBySource,
  renderedPortOf,
  ERROR_PORT,
  languageVersionOf,
  portsInOrder,
  portsOf,
} from "../../../graph/layout"
import {
  isShallowEqual,
  type StepRunDisplay,
  stepGeometry,
  type StepData,
  type StepNodeType,
} from "../../../graph/StepNode"
import type { TriggerNodeType } from "../../../graph/TriggerNode"
import { type EditorGraph, type EditorStep, labelOf } from "../editorGraph"
import { foldedBodies, hiddenSteps } from "./loopFolding"
import type { NoteNodeType } from "./nodes"
import { type Note, notesOf } from "./notes"

export type FlowNode = StepNodeType | NoteNodeType | TriggerNodeType

export interface FlowElements {
  nodes: FlowNode[]
  edges: Edge[]
}

/** The prefix of note IDs. It cannot clash with a step ID, because the editor trims spaces from those. */
export const NOTE_ID_PREFIX = " note "

type StepIssues = Map<string, Partial<StepData>>

/** Return whether two states differ only in settings that the canvas does not show, as after most keystrokes. */
export function rendersIdentically(one: EditorGraph, other: EditorGraph): boolean {
  const isRestAlike =
    one.edges === other.edges && one.rest === other.rest && one.selectedNotes === other.selectedNotes
  if (!isRestAlike || one.steps.length !== other.steps.length) return false
  const level = languageVersionOf(one.rest)
  const appearanceOf = ({ data: { node }, ...others }: EditorStep) =>
    JSON.stringify([others, node.type, labelOf(node), portsOf(node, [], level)])
  return one.steps.every(
    (step, index) => step === other.steps[index] || appearanceOf(step) === appearanceOf(other.steps[index]),
  )
}

export function buildFlowElements(
  graph: EditorGraph,
  look: (step: string) => StepRunDisplay | undefined,
  issues: StepIssues,
  before: FlowElements,
): FlowElements {
  const level = languageVersionOf(graph.rest)
  const [outgoing, folds, hidden] = [groupBySource(graph.edges), foldedBodies(graph), hiddenSteps(graph)]
  const byId = new Map(graph.steps.map((step) => [step.id, step]))
  const handlers = handlersByStep(graph.edges, finallyOf(graph.rest))
  const looks = new Map(graph.steps.map(({ id }) => [id, look(id)]))
  const previousNodes = new Map(before.nodes.map((node) => [node.id, node]))
  const visible = graph.steps.filter(({ id }) => !hidden.has(id))
  const first =
    visible.find(({ selected }) => selected) ?? (graph.selectedNotes?.length ? undefined : visible[0])

  const steps = visible.map(({ id, position, selected = false, data: { node } }): FlowNode => {
    const last = previousNodes.get(id) as StepNodeType | undefined
    const edges = outgoing.get(id) ?? []
    const ports = portsInOrder(node, edges, level, (other) => byId.get(other)?.position)
    const hasErrorPort = level === 2 && !ports.includes(ERROR_PORT)
    const [phase, isUndoJoined] = [handlers.get(id)?.phase, edges.some(isUndoEdge)]
    const bodyPort = bodyPortOf(node, level)
    const body = [...(folds.get(id) ?? [])]
    const inBody = body.find((other) => issues.get(other)?.problem)
    const next: StepData = {
      type: `${node.type ?? ""}`,
      label: labelOf(node),
      ports: last && isShallowEqual(last.data.ports, ports) ? last.data.ports : ports,
      hasErrorPort,
      isErrorJoined: hasErrorPort && edges.some(({ sourceHandle }) => sourceHandle === ERROR_PORT),
      hasUndoPort: isUndoJoined || (level === 2 && !phase && canHaveUndo(node)),
      isUndoJoined,
      phase,
      isEditable: true,
      hasBody: !!bodyPort && edges.some(({ sourceHandle }) => sourceHandle === bodyPort),
      folded: body.length,
      ...looks.get(id),
      ...(inBody === undefined ? {} : { problem: `${inBody}: ${issues.get(inBody)!.problem}` }),
      ...issues.get(id),
    }
    const data = last && isShallowEqual(last.data, next) ? last.data : next
    const focusable = id === first?.id // Tab stops at one step; the arrow keys reach the others
    if (
      last?.data === data &&
      last.position === position &&
      last.selected === selected &&
      last.focusable === focusable
    )
      return last
    const domAttributes = { tabIndex: focusable ? 0 : -1 }
    const ariaLabel = `Step ${data.label}`
    return {
      id,
      type: "step",
      position,
      selected,
      focusable,
      domAttributes,
      ariaLabel,
      ariaRole: "group",
      data,
      ...stepGeometry(data),
    }
  })

  const notes = notesOf(graph.rest).map((note: Note, index): FlowNode => {
    const { id, position, width, height } = note
    const last = previousNodes.get(NOTE_ID_PREFIX + id) as NoteNodeType | undefined
    const selected = !!graph.selectedNotes?.includes(id)
    const focusable = selected || (!visible.length && !index)
    if (last?.data.note === note && last.selected === selected && last.focusable === focusable) return last
    return {
      id: NOTE_ID_PREFIX + id,
      type: "note",
      position,
      width,
      height,
      measured: { width, height },
      handles: [],
      zIndex: -1,
      selected,
      focusable,
      domAttributes: { tabIndex: focusable ? 0 : -1 },
      ariaLabel: "Note",
      ariaRole: "group",
      data: { note },
    }
  })

  const previousEdges = new Map(before.edges.map((edge) => [edge.id, edge]))
  const edges = graph.edges.flatMap((edge) => {
    const { id, source, target, selected = false } = edge
    const from = byId.get(source)
    if (!from || hidden.has(source) || hidden.has(target)) return []
    const sourceHandle = renderedPortOf(edge, from.data.node, level) || null
    const ends = [looks.get(source), looks.get(target)] as const
    const className = isUndoEdge(edge)
      ? `undo ${edgeStatusClass(null, ...ends)}`
      : edgeStatusClass(edge.sourceHandle, ...ends)
    const [next, last] = [{ id, source, target, sourceHandle, selected, className }, previousEdges.get(id)]
    return last && isShallowEqual(last, next) ? last : next
  })

  const reuseIfEqual = <T>(next: T[], last: T[]) =>
    next.length === last.length && next.every((one, index) => one === last[index]) ? last : next
  return { nodes: reuseIfEqual([...notes, ...steps], before.nodes), edges: reuseIfEqual(edges, before.edges) }
}
