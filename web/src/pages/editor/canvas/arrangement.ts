/** Moves, aligns and distributes steps and notes. */

import { boundingBox, type Box, GAP, type Point } from "../../../graph/layout"
import { type EditorGraph, withPositions } from "../editorGraph"
import { stepBoxes, boxOfNote } from "./boxes"
import { selectionOf } from "./selection"
import { foldedBodies } from "./loopFolding"
import { notesOf, withNotes } from "./notes"

export interface ItemPositions {
  steps: Map<string, Point>
  notes: Map<string, Point>
}

const roundPoint = ({ x, y }: Point) => ({ x: Math.round(x), y: Math.round(y) })

/** Move steps and notes to new positions. The body of a collapsed loop moves with the loop. */
export function moveItemsTo(graph: EditorGraph, { steps, notes }: ItemPositions): EditorGraph {
  const positions = new Map([...steps].map(([id, at]) => [id, roundPoint(at)]))
  const before = new Map(graph.steps.map(({ id, position }) => [id, position]))
  for (const [loop, body] of foldedBodies(graph)) {
    const [from, to] = [before.get(loop)!, steps.get(loop)]
    if (!to) continue
    for (const [id, { x, y }] of before)
      if (body.has(id)) positions.set(id, roundPoint({ x: x + to.x - from.x, y: y + to.y - from.y }))
  }
  return withNotes(withPositions(graph, positions), (note) =>
    notes.has(note.id) ? { ...note, position: roundPoint(notes.get(note.id)!) } : note,
  )
}

/** Move the selected steps and notes to the positions that `arrange` returns for their boxes. */
function arrangeSelection(graph: EditorGraph, arrange: (boxes: Box[]) => Point[]): EditorGraph {
  const { steps, notes } = selectionOf(graph)
  const boxByStep = stepBoxes(graph)
  const boxByNote = new Map(notesOf(graph.rest).map((note) => [note.id, boxOfNote(note)]))
  const positions = arrange([
    ...steps.map((id) => boxByStep.get(id)!),
    ...notes.map((id) => boxByNote.get(id)!),
  ])
  return moveItemsTo(graph, {
    steps: new Map(steps.map((id, index) => [id, positions[index]])),
    notes: new Map(notes.map((id, index) => [id, positions[steps.length + index]])),
  })
}

export const moveSelectionBy = (graph: EditorGraph, by: Point) =>
  arrangeSelection(graph, (boxes) => boxes.map(({ x, y }) => ({ x: x + by.x, y: y + by.y })))

type Axis = "x" | "y"

const LENGTH = { x: "width", y: "height" } as const

/** Place boxes along an axis in their current order. `at` computes each start from the end of the previous box. */
function placeSequentially(
  boxes: Box[],
  axis: Axis,
  at: (box: Box, end: number | undefined) => number,
): Point[] {
  const positions = new Map<Box, Point>()
  let end: number | undefined
  for (const box of boxes.toSorted((a, b) => a[axis] - b[axis])) {
    const start = at(box, end)
    positions.set(box, { ...box, [axis]: start })
    end = start + box[LENGTH[axis]]
  }
  return boxes.map((box) => positions.get(box)!)
}

/** Align the selection with its first item, in a row (x) or a column (y), without overlaps. */
export const alignSelection = (graph: EditorGraph, axis: Axis) =>
  arrangeSelection(graph, (boxes) => {
    const first = boxes.reduce((a, b) => (b[axis] < a[axis] ? b : a))
    const lined = boxes.map((box) =>
      axis === "x" ? { ...box, y: first.y + (first.height - box.height) / 2 } : { ...box, x: first.x },
    )
    return placeSequentially(lined, axis, (box, end) => Math.max(box[axis], (end ?? -Infinity) + GAP[axis]))
  })

/** Space the selected items evenly along an axis. */
export const distributeSelection = (graph: EditorGraph, axis: Axis) =>
  arrangeSelection(graph, (boxes) => {
    const free = boxes.reduce((left, box) => left - box[LENGTH[axis]], boundingBox(boxes)[LENGTH[axis]])
    const gap = Math.max(GAP[axis], free / (boxes.length - 1))
    return placeSequentially(boxes, axis, (box, end) => (end === undefined ? box[axis] : end + gap))
  })
