/** Steps as text, which other windows, editors and files take, and steps out of such a text. */

import type { Definition } from "../../../api"
import { boundingBox, type Box, findFreePosition } from "../../../graph/layout"
import { definitionOf, type Drawing, drawingOf, drawnEdge, freeId, idsOf } from "../drawing"
import { isDeepEqual } from "../drafts/merge"
import { pinnedValues, withPinned } from "../test-runs/samples"
import { stepBoxes, occupiedBoxes } from "./boxes"
import { withSelection, selectedStepsWithBodies } from "./selection"
import { notesOf, withNewNotes } from "./notes"
import type { StepRenames } from "./stepRenames"

const pinsOf = (definition: Definition, includes: (step: string) => boolean) =>
  Object.fromEntries(Object.entries(pinnedValues(definition, "results")).filter(([step]) => includes(step)))

/** The chosen steps with their pinned results and the edges between them, and the chosen notes, as a workflow of their own. */
export function extractFragment(drawing: Drawing): Definition {
  const ids = selectedStepsWithBodies(drawing)
  const { language, nodes, edges } = definitionOf(drawing)
  const notes = notesOf(drawing.rest).filter(({ id }) => drawing.chosenNotes?.includes(id))
  const fragment = {
    ...(language ? { language } : {}),
    nodes: nodes!.filter(({ id }) => ids.has(id)),
    edges: edges!.filter(({ source, target }) => ids.has(source) && ids.has(target)),
    ...(notes.length ? { _notes: notes } : {}),
  }
  return withPinned(
    fragment,
    "results",
    pinsOf(drawing.rest, (step) => ids.has(step)),
  )
}

/** Whether a text may be a workflow: what else people have on their clipboard is no error. */
export const looksLikeWorkflow = (text: string) =>
  /^\s*\{[^]*"nodes"\s*:/.test(text) || /^nodes\s*:/m.test(text)

/** New ids for the steps of a part whose own ones are taken. */
export function resolveIdConflicts(drawing: Drawing, fragment: Definition): StepRenames {
  const ids = fragment.nodes!.map(({ id }) => id)
  const before = idsOf(drawing)
  const taken = new Set([...before, ...ids])
  const names: StepRenames = {}
  for (const id of ids.filter((one) => before.has(one))) {
    names[id] = freeId(taken, id)
    taken.add(names[id])
  }
  return names
}

/** With the steps, pinned results and notes of a part, which are chosen then. They stand to each other as they did, where nothing else is,
 * and in `view`. The ids of its steps are free. Where nothing is drawn yet, its language, inputs and title come with them. */
export function withFragment(drawing: Drawing, fragment: Definition, view: Box): Drawing {
  const drawn = drawingOf(fragment)
  const notes = notesOf(fragment)
  if (!drawn.steps.length && !notes.length) return drawing
  const all = boundingBox([
    ...stepBoxes(drawn).values(),
    ...notes.map((note) => ({ ...note, ...note.position })),
  ])
  const middle = { x: all.x + all.width / 2, y: all.y + all.height / 2 }
  const isIn = (start: number, length: number, at: number) => at > start && at < start + length
  const isInView = isIn(view.x, view.width, middle.x) && isIn(view.y, view.height, middle.y)
  const centred = { x: view.x + (view.width - all.width) / 2, y: view.y + (view.height - all.height) / 2 }
  const place = findFreePosition(isInView ? all : { ...all, ...centred }, occupiedBoxes(drawing))
  const offset = { x: Math.round(place.x - all.x), y: Math.round(place.y - all.y) }
  const moved = <T extends { position: { x: number; y: number } }>(one: T) => ({
    ...one,
    position: { x: one.position.x + offset.x, y: one.position.y + offset.y },
  })
  const edgeIds = new Set(drawing.edges.flatMap(({ data }) => data.edge.id ?? []))
  const edges = (fragment.edges ?? []).map((edge) => {
    if (typeof edge.id !== "string") return drawnEdge(edge)
    const id = freeId(edgeIds, edge.id) // the Thaiyyal editor draws one edge for an id
    edgeIds.add(id)
    return drawnEdge({ ...edge, id })
  })
  const { _notes, language, ...others } = drawn.rest
  const isFirst = !drawing.steps.length && drawn.steps.length > 0
  const ids = idsOf(drawn)
  const results = {
    ...pinsOf(drawing.rest, (step) => !ids.has(step)),
    ...pinsOf(fragment, (step) => ids.has(step)),
  }
  const whole = isFirst ? { ...others, ...drawing.rest, language } : drawing.rest
  const rest = isDeepEqual(results, pinnedValues(whole, "results"))
    ? whole
    : withPinned(whole, "results", results)
  const steps = [...drawing.steps, ...drawn.steps.map(moved)]
  const next = withNewNotes({ rest, steps, edges: [...drawing.edges, ...edges] }, notes.map(moved))
  return withSelection(next, { steps: [...ids], notes: next.chosenNotes })
}
