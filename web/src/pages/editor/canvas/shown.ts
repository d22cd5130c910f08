/** A drawing as React Flow takes it. What looks as before is the same object as before, and is not drawn again. */

import type { Edge } from "@xyflow/react"
import { edgeLook } from "../../../graph/FlowEdge"
import {
  bodyPortOf,
  bySource,
  drawnPortOf,
  ERROR,
  levelOf,
  portsInOrder,
  portsOf,
} from "../../../graph/layout"
import { isSame, type Look, shapeOf, type StepData, type StepNodeType } from "../../../graph/StepNode"
import { type Drawing, type DrawnStep, labelOf } from "../drawing"
import { foldsOf, hiddenOf } from "./folding"
import type { NoteNodeType } from "./nodes"
import { type Note, notesOf } from "./notes"

export type ShownNode = StepNodeType | NoteNodeType

export interface Shown {
  nodes: ShownNode[]
  edges: Edge[]
}

/** Among the ids of steps, which the editor takes without spaces around them. */
export const NOTE = " note "

type Marks = Map<string, Partial<StepData>>

/** Whether only that of steps is different which the canvas does not show, as after most keys in a field. */
export function looksAlike(one: Drawing, other: Drawing): boolean {
  const isRestAlike =
    one.edges === other.edges && one.rest === other.rest && one.chosenNotes === other.chosenNotes
  if (!isRestAlike || one.steps.length !== other.steps.length) return false
  const level = levelOf(one.rest)
  const faceOf = ({ data: { node }, ...others }: DrawnStep) =>
    JSON.stringify([others, node.type, labelOf(node), portsOf(node, [], level)])
  return one.steps.every(
    (step, place) => step === other.steps[place] || faceOf(step) === faceOf(other.steps[place]),
  )
}

export function shownOf(
  drawing: Drawing,
  look: (step: string) => Look | undefined,
  marks: Marks,
  before: Shown,
): Shown {
  const level = levelOf(drawing.rest)
  const [leaving, folds, hidden] = [bySource(drawing.edges), foldsOf(drawing), hiddenOf(drawing)]
  const byId = new Map(drawing.steps.map((step) => [step.id, step]))
  const looks = new Map(drawing.steps.map(({ id }) => [id, look(id)]))
  const known = new Map(before.nodes.map((node) => [node.id, node]))
  const visible = drawing.steps.filter(({ id }) => !hidden.has(id))
  const first =
    visible.find(({ selected }) => selected) ?? (drawing.chosenNotes?.length ? undefined : visible[0])

  const steps = visible.map(({ id, position, selected = false, data: { node } }): ShownNode => {
    const last = known.get(id) as StepNodeType | undefined
    const edges = leaving.get(id) ?? []
    const ports = portsInOrder(node, edges, level, (other) => byId.get(other)?.position)
    const hasErrorPort = level === 2 && !ports.includes(ERROR)
    const bodyPort = bodyPortOf(node, level)
    const body = [...(folds.get(id) ?? [])]
    const inBody = body.find((other) => marks.get(other)?.problem)
    const next: StepData = {
      type: `${node.type ?? ""}`,
      label: labelOf(node),
      ports: last && isSame(last.data.ports, ports) ? last.data.ports : ports,
      hasErrorPort,
      isErrorJoined: hasErrorPort && edges.some(({ sourceHandle }) => sourceHandle === ERROR),
      isEditable: true,
      hasBody: !!bodyPort && edges.some(({ sourceHandle }) => sourceHandle === bodyPort),
      folded: body.length,
      ...looks.get(id),
      ...(inBody === undefined ? {} : { problem: `${inBody}: ${marks.get(inBody)!.problem}` }),
      ...marks.get(id),
    }
    const data = last && isSame(last.data, next) ? last.data : next
    const focusable = id === first?.id // Tab comes to one step; arrows go on from there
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
      ...shapeOf(data),
    }
  })

  const notes = notesOf(drawing.rest).map((note: Note, place): ShownNode => {
    const { id, position, width, height } = note
    const last = known.get(NOTE + id) as NoteNodeType | undefined
    const selected = !!drawing.chosenNotes?.includes(id)
    const focusable = selected || (!visible.length && !place)
    if (last?.data.note === note && last.selected === selected && last.focusable === focusable) return last
    return {
      id: NOTE + id,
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

  const knownEdges = new Map(before.edges.map((edge) => [edge.id, edge]))
  const edges = drawing.edges.flatMap((edge) => {
    const { id, source, target, selected = false } = edge
    const from = byId.get(source)
    if (!from || hidden.has(source) || hidden.has(target)) return []
    const sourceHandle = drawnPortOf(edge, from.data.node, level) || null
    const className = edgeLook(edge.sourceHandle, looks.get(source), looks.get(target))
    const [next, last] = [{ id, source, target, sourceHandle, selected, className }, knownEdges.get(id)]
    return last && isSame(last, next) ? last : next
  })

  const kept = <T>(next: T[], last: T[]) =>
    next.length === last.length && next.every((one, place) => one === last[place]) ? last : next
  return { nodes: kept([...notes, ...steps], before.nodes), edges: kept(edges, before.edges) }
}
