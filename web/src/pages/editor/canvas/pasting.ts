/** Steps as text, which other windows, editors and files take, and steps out of such a text. */

import type { Definition } from "../../../api"
import { positionsOf } from "../../../graph/layout"
import { definitionOf, type Drawing, drawnEdge, drawnStep, freeId, idsOf } from "../drawing"
import type { Names } from "./renaming"

/** The chosen steps and the edges between them, as a workflow of their own. */
export function partOf(drawing: Drawing): Definition {
  const ids = new Set(drawing.steps.filter(({ selected }) => selected).map(({ id }) => id))
  const { language, nodes, edges } = definitionOf(drawing)
  return {
    ...(language ? { language } : {}),
    nodes: nodes!.filter(({ id }) => ids.has(id)),
    edges: edges!.filter(({ source, target }) => ids.has(source) && ids.has(target)),
  }
}

/** Whether a text may be a workflow: what else people have on their clipboard is no error. */
export const looksLikeWorkflow = (text: string) =>
  /^\s*\{[^]*"nodes"\s*:/.test(text) || /^nodes\s*:/m.test(text)

/** New ids for the steps of a part whose own ones are taken. */
export function newNames(drawing: Drawing, part: Definition): Names {
  const ids = part.nodes!.map(({ id }) => id)
  const before = idsOf(drawing)
  const taken = new Set([...before, ...ids])
  const names: Names = {}
  for (const id of ids.filter((one) => before.has(one))) {
    names[id] = freeId(taken, id)
    taken.add(names[id])
  }
  return names
}

export interface Box {
  x: number
  y: number
  width: number
  height: number
}

const LINE = 74 // from one step to the one below it

/** With the steps of a part, which are chosen then. They stand to each other as they did, where no other step is, and in
 * `view`. Their ids are free. Where nothing is drawn yet, its language, inputs and title come with them. */
export function withPart(drawing: Drawing, part: Definition, view: Box): Drawing {
  const positions = positionsOf(part)
  const places = [...positions.values()]
  const middle = (along: "x" | "y") =>
    (Math.min(...places.map((at) => at[along])) + Math.max(...places.map((at) => at[along]))) / 2
  const isIn = (begin: number, length: number, at: number) => at > begin && at < begin + length
  const isSeen = isIn(view.x, view.width, middle("x")) && isIn(view.y, view.height, middle("y"))
  const x = isSeen ? 0 : Math.round(view.x + view.width / 2 - middle("x"))
  let y = isSeen ? 0 : Math.round(view.y + view.height / 2 - middle("y"))
  const taken = drawing.steps.map(({ position }) => position)
  const isTaken = () =>
    places.some((at) =>
      taken.some((other) => Math.abs(other.x - at.x - x) < 200 && Math.abs(other.y - at.y - y) < 60),
    )
  while (isTaken()) y += LINE
  const steps = part.nodes!.map((node) => {
    const at = positions.get(node.id)!
    return { ...drawnStep(node, { x: at.x + x, y: at.y + y }, part.edges ?? []), selected: true }
  })
  const { nodes: _, edges: __, language, ...others } = part
  const rest = { ...others, ...drawing.rest, language }
  return {
    rest: drawing.steps.length ? drawing.rest : rest,
    steps: [...drawing.steps.map((step) => ({ ...step, selected: false })), ...steps],
    edges: [
      ...drawing.edges.map((edge) => ({ ...edge, selected: false })),
      ...(part.edges ?? []).map(drawnEdge),
    ],
  }
}
