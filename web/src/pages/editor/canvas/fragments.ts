/** Copies and pastes workflow fragments, in a format that other windows, editors and files accept. */

import type { Definition } from "../../../api"
import { allEdgesOf, finallyOf, undoOf, withFinally, withUndo } from "../../../graph/handlers"
import { boundingBox, type Box, findFreePosition } from "../../../graph/layout"
import { definitionOf, type EditorGraph, toEditorGraph, toEditorEdge, freeId, idsOf } from "../editorGraph"
import { isDeepEqual } from "../drafts/merge"
import { pinnedValues, withPinned } from "../test-runs/samples"
import { stepBoxes, occupiedBoxes } from "./boxes"
import { withSelection, selectedStepsWithBodies } from "./selection"
import { notesOf, withNewNotes } from "./notes"
import type { StepRenames } from "./stepRenames"

const pinsOf = (definition: Definition, includes: (step: string) => boolean) =>
  Object.fromEntries(Object.entries(pinnedValues(definition, "results")).filter(([step]) => includes(step)))

/** Return the selected steps and notes as a workflow, with their pinned results and the edges between them. */
export function extractFragment(graph: EditorGraph): Definition {
  const ids = selectedStepsWithBodies(graph)
  const { language, nodes, edges } = definitionOf(graph)
  const notes = notesOf(graph.rest).filter(({ id }) => graph.selectedNotes?.includes(id))
  const ifCopied = (step: string | undefined) => (step && ids.has(step) ? step : undefined)
  const fragment = {
    ...(language ? { language } : {}),
    nodes: nodes!.filter(({ id }) => ids.has(id)).map((node) => withUndo(node, ifCopied(undoOf(node)))),
    edges: edges!.filter(({ source, target }) => ids.has(source) && ids.has(target)),
    ...(notes.length ? { _notes: notes } : {}),
  }
  return withPinned(
    withFinally(fragment, ifCopied(finallyOf(graph.rest))),
    "results",
    pinsOf(graph.rest, (step) => ids.has(step)),
  )
}

/** Return whether a text could be a workflow. Other clipboard content is not treated as an error. */
export const looksLikeWorkflow = (text: string) =>
  /^\s*\{[^]*"nodes"\s*:/.test(text) || /^nodes\s*:/m.test(text)

/** Return new IDs for the steps of a fragment whose IDs are already in use. */
export function resolveIdConflicts(graph: EditorGraph, fragment: Definition): StepRenames {
  const ids = fragment.nodes!.map(({ id }) => id)
  const before = idsOf(graph)
  const taken = new Set([...before, ...ids])
  const names: StepRenames = {}
  for (const id of ids.filter((one) => before.has(one))) {
    names[id] = freeId(taken, id)
    taken.add(names[id])
  }
  return names
}

/**
 * Add the steps, pinned results and notes of a fragment, and select them. Its step IDs must be unused.
 *
 * The items retain their relative positions, and go to the first free space in or below `view`. If the canvas has no
 * steps, the fragment also supplies the language version, inputs and title. Its finally step is adopted if the
 * workflow has none.
 */
export function withFragment(graph: EditorGraph, fragment: Definition, view: Box): EditorGraph {
  const fragmentGraph = toEditorGraph(fragment)
  const notes = notesOf(fragment)
  if (!fragmentGraph.steps.length && !notes.length) return graph
  const all = boundingBox([
    ...stepBoxes(fragmentGraph).values(),
    ...notes.map((note) => ({ ...note, ...note.position })),
  ])
  const middle = { x: all.x + all.width / 2, y: all.y + all.height / 2 }
  const isIn = (start: number, length: number, at: number) => at > start && at < start + length
  const isInView = isIn(view.x, view.width, middle.x) && isIn(view.y, view.height, middle.y)
  const centred = { x: view.x + (view.width - all.width) / 2, y: view.y + (view.height - all.height) / 2 }
  const place = findFreePosition(isInView ? all : { ...all, ...centred }, occupiedBoxes(graph))
  const offset = { x: Math.round(place.x - all.x), y: Math.round(place.y - all.y) }
  const moved = <T extends { position: { x: number; y: number } }>(one: T) => ({
    ...one,
    position: { x: one.position.x + offset.x, y: one.position.y + offset.y },
  })
  const edgeIds = new Set(graph.edges.flatMap(({ data }) => data.edge.id ?? []))
  const edges = allEdgesOf(fragment).map((edge) => {
    if (typeof edge.id !== "string") return toEditorEdge(edge)
    const id = freeId(edgeIds, edge.id) // the original Thaiyyal editor shows only one edge per ID
    edgeIds.add(id)
    return toEditorEdge({ ...edge, id })
  })
  const { _notes, language, ...others } = fragmentGraph.rest
  const isFirst = !graph.steps.length && fragmentGraph.steps.length > 0
  const ids = idsOf(fragmentGraph)
  const results = {
    ...pinsOf(graph.rest, (step) => !ids.has(step)),
    ...pinsOf(fragment, (step) => ids.has(step)),
  }
  const merged = isFirst ? { ...others, ...graph.rest, language } : graph.rest
  const whole = withFinally(merged, finallyOf(merged) ?? finallyOf(fragment))
  const rest = isDeepEqual(results, pinnedValues(whole, "results"))
    ? whole
    : withPinned(whole, "results", results)
  const steps = [...graph.steps, ...fragmentGraph.steps.map(moved)]
  const next = withNewNotes({ rest, steps, edges: [...graph.edges, ...edges] }, notes.map(moved))
  return withSelection(next, { steps: [...ids], notes: next.selectedNotes })
}
