/** Adds and removes steps and edges, and decides where a new step is placed and connected. */

import type { Json, WorkflowNode } from "../../../api"
import {
  drawnPortOf,
  findFreePosition,
  gapAfter,
  heightOf,
  languageVersionOf,
  nextPortOf,
  continuationPortOf,
  portPosition,
  type Point,
  portsOf,
  WIDTH,
} from "../../../graph/layout"
import {
  type Drawing,
  drawnEdge,
  type DrawnEdge,
  drawnStep,
  freeId,
  idsOf,
  remapPinnedResults,
} from "../drawing"
import { stepBoxes, boxOfNote } from "./boxes"
import { selectionOf, withSelection, selectedStepsWithBodies } from "./selection"
import { reachableFrom } from "./loopFolding"
import { notesOf, withNotes } from "./notes"

export interface Port {
  step: string
  port: string
}

/** The location for a new step. If no field is set, it goes after the selected step or into the selected edge. */
export interface InsertionPoint {
  behind?: Port
  before?: string
  /** The canvas ID of the edge to split. */
  into?: string
  at?: Point
}

const stepOf = ({ steps }: Drawing, id: string) => steps.find((step) => step.id === id)

export const outgoingEdges = ({ edges }: Drawing, id: string) => edges.filter(({ source }) => source === id)

/** Create an edge. Language version 1 uses the format of the original Thaiyyal editor, which needs edge IDs. */
function newEdge({ edges, rest }: Drawing, { step: source, port }: Port, target: string): DrawnEdge {
  if (languageVersionOf(rest) === 2)
    return drawnEdge({ source, target, ...(port ? { sourceHandle: port } : {}) })
  const taken = new Set(edges.flatMap(({ data }) => data.edge.id ?? []))
  const id = freeId(taken, `reactflow__edge-${source}${port}-${target}`)
  return drawnEdge({ id, source, target, sourceHandle: port || null, targetHandle: null })
}

/** Return the steps that a port cannot connect to: its current targets, its own step, and all upstream steps. */
export function invalidTargets(drawing: Drawing, { step, port }: Port): Set<string> {
  const sources = new Map<string, string[]>()
  for (const { source, target } of drawing.edges)
    sources.get(target)?.push(source) ?? sources.set(target, [source])
  const invalid = reachableFrom([step], (id) => sources.get(id) ?? [])
  const node = stepOf(drawing, step)?.data.node ?? { id: step }
  for (const edge of outgoingEdges(drawing, step))
    if (drawnPortOf(edge, node, languageVersionOf(drawing.rest)) === port) invalid.add(edge.target)
  return invalid
}

export const withEdge = (drawing: Drawing, from: Port, target: string): Drawing => ({
  ...drawing,
  edges: [...drawing.edges, newEdge(drawing, from, target)],
})

/** Add a step and select it. `middle` is the centre of the viewport. */
export function withNewStep(
  drawing: Drawing,
  type: string,
  data: Record<string, Json>,
  where: InsertionPoint,
  middle: Point,
): Drawing {
  const level = languageVersionOf(drawing.rest)
  const id = freeId(idsOf(drawing), type.replaceAll(".", "_")) // a dot would break `node.ID` expressions
  const node: WorkflowNode = { id, type, data: level === 2 ? data : { ...data, label: id } }
  const { behind, before, into, at } = Object.keys(where).length
    ? where
    : insertionPointFromSelection(drawing)
  const height = heightOf(portsOf(node, [], level))
  const preferred = at ?? (behind && positionAfter(drawing, behind, height))
  const next = withStepAt(drawing, node, preferred ?? { x: middle.x - WIDTH / 2, y: middle.y - height / 2 })
  const whole =
    into !== undefined
      ? insertIntoEdge(next, id, into)
      : behind
        ? withEdge(next, behind, id)
        : before !== undefined
          ? withEdge(next, { step: id, port: continuationPortOf(node, level) }, before)
          : next
  return withSelection(whole, { steps: [id] })
}

function insertionPointFromSelection(drawing: Drawing): InsertionPoint {
  const { steps, edges } = selectionOf(drawing)
  if (!steps.length) return edges.length ? { into: edges[0] } : {}
  const last = drawing.steps
    .filter(({ selected }) => selected)
    .reduce((a, b) => (b.position.x > a.position.x ? b : a))
  const port = nextPortOf(last.data.node, outgoingEdges(drawing, last.id), languageVersionOf(drawing.rest))
  return { behind: { step: last.id, port } }
}

/** Return the preferred position for a successor: directly to the right, or lower for the error port. */
function positionAfter(drawing: Drawing, { step, port }: Port, height: number): Point | undefined {
  const source = stepOf(drawing, step)
  if (!source) return undefined
  const ports = portsOf(source.data.node, outgoingEdges(drawing, step), languageVersionOf(drawing.rest))
  const { x, y } = source.position
  const down = ports.includes(port) ? (heightOf(ports) - height) / 2 : portPosition(port, ports).y + 22
  return { x: x + WIDTH + gapAfter(ports), y: y + down }
}

/**
 * Add the step at the given position, or at the first free one below it.
 *
 * A note that already contains a step counts as a frame, so the new step may overlap it.
 */
function withStepAt(drawing: Drawing, node: WorkflowNode, preferred: Point): Drawing {
  const box = {
    ...preferred,
    width: WIDTH,
    height: heightOf(portsOf(node, [], languageVersionOf(drawing.rest))),
  }
  const steps = [...stepBoxes(drawing).values()]
  const isFrame = (note: (typeof steps)[number]) =>
    steps.some(({ x, y }) => x > note.x && x < note.x + note.width && y > note.y && y < note.y + note.height)
  const notes = notesOf(drawing.rest).map(boxOfNote)
  const place = findFreePosition(box, [...steps, ...notes.filter((note) => !isFrame(note))])
  return { ...drawing, steps: [...drawing.steps, drawnStep(node, place)] }
}

/** Insert an unconnected step into an edge, and shift the steps and notes on its right to make space. */
export function insertIntoEdge(drawing: Drawing, id: string, edgeId: string): Drawing {
  const level = languageVersionOf(drawing.rest)
  const place = drawing.edges.findIndex((edge) => edge.id === edgeId)
  const [edge, step] = [drawing.edges[place], stepOf(drawing, id)]
  const [source, target] = [stepOf(drawing, edge?.source), stepOf(drawing, edge?.target)]
  if (!step || !source || !target) return drawing
  const { node } = step.data
  const [ports, own] = [
    portsOf(source.data.node, outgoingEdges(drawing, source.id), level),
    portsOf(node, [], level),
  ]
  const x = source.position.x + WIDTH + gapAfter(ports)
  const isForward = target.position.x >= source.position.x + WIDTH
  const by = isForward ? Math.max(0, Math.ceil(x + WIDTH + gapAfter(own) - target.position.x)) : 0
  const line = Math.min(x, target.position.x)
  const shifted = <T extends { position: Point }>(one: T) =>
    by && one.position.x >= line ? { ...one, position: { x: one.position.x + by, y: one.position.y } } : one
  const others = drawing.steps.filter((one) => one !== step).map(shifted)
  const y = target.position.y + (stepBoxes(drawing).get(target.id)!.height - heightOf(own)) / 2
  const between = {
    x: (source.position.x + target.position.x) / 2,
    y: (source.position.y + target.position.y) / 2,
  }
  const widened = withNotes({ ...drawing, steps: others }, shifted)
  const { position } = withStepAt(widened, node, isForward ? { x, y } : between).steps.at(-1)!

  // Both edges take the index of the old one, because a step receives its inputs in edge order.
  const onward = newEdge(drawing, { step: id, port: continuationPortOf(node, level) }, target.id)
  const { targetHandle } = edge.data.edge
  const handled = (one: DrawnEdge, handle: string | null) =>
    targetHandle ? { ...one, data: { edge: { ...one.data.edge, targetHandle: handle } } } : one
  const both = [handled({ ...edge, target: id }, null), handled(onward, targetHandle ?? null)]
  return {
    ...widened,
    steps: others.toSpliced(drawing.steps.indexOf(step), 0, { ...step, position }),
    edges: drawing.edges.toSpliced(place, 1, ...both),
  }
}

/** Remove the selected steps, edges and notes. A step's edges and pinned result are removed with it. */
export function withoutSelection(drawing: Drawing): Drawing {
  const removed = selectedStepsWithBodies(drawing)
  const next = {
    steps: drawing.steps.filter(({ id }) => !removed.has(id)),
    edges: drawing.edges.filter(
      ({ source, target, selected }) => !selected && !removed.has(source) && !removed.has(target),
    ),
    rest: remapPinnedResults(drawing.rest, (step) => (removed.has(step) ? undefined : step)),
  }
  return withNotes(next, (note) => (drawing.chosenNotes?.includes(note.id) ? undefined : note))
}
