/** Steps and edges come and go: where a new step stands, and how it is joined. */

import type { Json, WorkflowNode } from "../../../api"
import {
  drawnPortOf,
  freePlace,
  gapBehind,
  heightOf,
  levelOf,
  nextPortOf,
  onwardPortOf,
  placeOfPort,
  type Point,
  portsOf,
  WIDTH,
} from "../../../graph/layout"
import { type Drawing, drawnEdge, type DrawnEdge, drawnStep, freeId, idsOf, withPinsOf } from "../drawing"
import { boxesOf, boxOfNote } from "./boxes"
import { choiceOf, chosen, heldOf } from "./choosing"
import { reached } from "./folding"
import { notesOf, withNotes } from "./notes"

export interface Port {
  step: string
  port: string
}

/** Where a new step belongs. With none of these: behind the chosen step, or into the chosen edge. */
export interface Where {
  behind?: Port
  before?: string
  /** An edge, by the canvas's id. */
  into?: string
  at?: Point
}

const stepOf = ({ steps }: Drawing, id: string) => steps.find((step) => step.id === id)

export const leavingOf = ({ edges }: Drawing, id: string) => edges.filter(({ source }) => source === id)

/** At level 1 as the Thaiyyal editor writes its edges, which needs their ids. */
function newEdge({ edges, rest }: Drawing, { step: source, port }: Port, target: string): DrawnEdge {
  if (levelOf(rest) === 2) return drawnEdge({ source, target, ...(port ? { sourceHandle: port } : {}) })
  const taken = new Set(edges.flatMap(({ data }) => data.edge.id ?? []))
  const id = freeId(taken, `reactflow__edge-${source}${port}-${target}`)
  return drawnEdge({ id, source, target, sourceHandle: port || null, targetHandle: null })
}

/** The steps that a port cannot lead to: those that it does already, and those that its step comes after. */
export function barredOf(drawing: Drawing, { step, port }: Port): Set<string> {
  const sources = new Map<string, string[]>()
  for (const { source, target } of drawing.edges)
    sources.get(target)?.push(source) ?? sources.set(target, [source])
  const barred = reached([step], (id) => sources.get(id) ?? [])
  const node = stepOf(drawing, step)?.data.node ?? { id: step }
  for (const edge of leavingOf(drawing, step))
    if (drawnPortOf(edge, node, levelOf(drawing.rest)) === port) barred.add(edge.target)
  return barred
}

export const joined = (drawing: Drawing, from: Port, target: string): Drawing => ({
  ...drawing,
  edges: [...drawing.edges, newEdge(drawing, from, target)],
})

/** With a new step, which is the chosen one. `middle`: of what is in view. */
export function withNewStep(
  drawing: Drawing,
  type: string,
  data: Record<string, Json>,
  where: Where,
  middle: Point,
): Drawing {
  const level = levelOf(drawing.rest)
  const id = freeId(idsOf(drawing), type.replaceAll(".", "_")) // so that `node.ID` reads it
  const node: WorkflowNode = { id, type, data: level === 2 ? data : { ...data, label: id } }
  const { behind, before, into, at } = Object.keys(where).length ? where : whereChosen(drawing)
  const height = heightOf(portsOf(node, [], level))
  const wanted = at ?? (behind && placeBehind(drawing, behind, height))
  const next = standing(drawing, node, wanted ?? { x: middle.x - WIDTH / 2, y: middle.y - height / 2 })
  const whole =
    into !== undefined
      ? putInto(next, id, into)
      : behind
        ? joined(next, behind, id)
        : before !== undefined
          ? joined(next, { step: id, port: onwardPortOf(node, level) }, before)
          : next
  return chosen(whole, { steps: [id] })
}

function whereChosen(drawing: Drawing): Where {
  const { steps, edges } = choiceOf(drawing)
  if (!steps.length) return edges.length ? { into: edges[0] } : {}
  const last = drawing.steps
    .filter(({ selected }) => selected)
    .reduce((a, b) => (b.position.x > a.position.x ? b : a))
  const port = nextPortOf(last.data.node, leavingOf(drawing, last.id), levelOf(drawing.rest))
  return { behind: { step: last.id, port } }
}

/** Straight on; of several ports the first leads there, and the others below it. */
function placeBehind(drawing: Drawing, { step, port }: Port, height: number): Point | undefined {
  const source = stepOf(drawing, step)
  if (!source) return undefined
  const ports = portsOf(source.data.node, leavingOf(drawing, step), levelOf(drawing.rest))
  const { x, y } = source.position
  const down = ports.includes(port) ? (heightOf(ports) - height) / 2 : placeOfPort(port, ports).y + 22
  return { x: x + WIDTH + gapBehind(ports), y: y + down }
}

/** With the step at this place or the first free one below it. A note that reaches around the place is a frame: steps stand on it. */
function standing(drawing: Drawing, node: WorkflowNode, wanted: Point): Drawing {
  const box = { ...wanted, width: WIDTH, height: heightOf(portsOf(node, [], levelOf(drawing.rest))) }
  const steps = [...boxesOf(drawing).values()]
  const isFrame = (note: (typeof steps)[number]) =>
    steps.some(({ x, y }) => x > note.x && x < note.x + note.width && y > note.y && y < note.y + note.height)
  const notes = notesOf(drawing.rest).map(boxOfNote)
  const place = freePlace(box, [...steps, ...notes.filter((note) => !isFrame(note))])
  return { ...drawing, steps: [...drawing.steps, drawnStep(node, place)] }
}

/** A step that has no edges goes between the ends of one. What stands further right makes room. */
export function putInto(drawing: Drawing, id: string, edgeId: string): Drawing {
  const level = levelOf(drawing.rest)
  const place = drawing.edges.findIndex((edge) => edge.id === edgeId)
  const [edge, step] = [drawing.edges[place], stepOf(drawing, id)]
  const [source, target] = [stepOf(drawing, edge?.source), stepOf(drawing, edge?.target)]
  if (!step || !source || !target) return drawing
  const { node } = step.data
  const [ports, own] = [
    portsOf(source.data.node, leavingOf(drawing, source.id), level),
    portsOf(node, [], level),
  ]
  const x = source.position.x + WIDTH + gapBehind(ports)
  const isAhead = target.position.x >= source.position.x + WIDTH
  const by = isAhead ? Math.max(0, Math.ceil(x + WIDTH + gapBehind(own) - target.position.x)) : 0
  const line = Math.min(x, target.position.x)
  const shifted = <T extends { position: Point }>(one: T) =>
    by && one.position.x >= line ? { ...one, position: { x: one.position.x + by, y: one.position.y } } : one
  const others = drawing.steps.filter((one) => one !== step).map(shifted)
  const y = target.position.y + (boxesOf(drawing).get(target.id)!.height - heightOf(own)) / 2
  const between = {
    x: (source.position.x + target.position.x) / 2,
    y: (source.position.y + target.position.y) / 2,
  }
  const roomy = withNotes({ ...drawing, steps: others }, shifted)
  const { position } = standing(roomy, node, isAhead ? { x, y } : between).steps.at(-1)!

  // Both stand in its place: a step gets its inputs in the order of the edges.
  const onward = newEdge(drawing, { step: id, port: onwardPortOf(node, level) }, target.id)
  const { targetHandle } = edge.data.edge
  const handled = (one: DrawnEdge, handle: string | null) =>
    targetHandle ? { ...one, data: { edge: { ...one.data.edge, targetHandle: handle } } } : one
  const both = [handled({ ...edge, target: id }, null), handled(onward, targetHandle ?? null)]
  return {
    ...roomy,
    steps: others.toSpliced(drawing.steps.indexOf(step), 0, { ...step, position }),
    edges: drawing.edges.toSpliced(place, 1, ...both),
  }
}

/** Without what is chosen: steps with their edges and pinned results, edges, notes. */
export function withoutChosen(drawing: Drawing): Drawing {
  const gone = heldOf(drawing)
  const next = {
    steps: drawing.steps.filter(({ id }) => !gone.has(id)),
    edges: drawing.edges.filter(
      ({ source, target, selected }) => !selected && !gone.has(source) && !gone.has(target),
    ),
    rest: withPinsOf(drawing.rest, (step) => (gone.has(step) ? undefined : step)),
  }
  return withNotes(next, (note) => (drawing.chosenNotes?.includes(note.id) ? undefined : note))
}
