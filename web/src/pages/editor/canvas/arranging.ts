/** Steps and notes get other places: moved, in a line, or at even distances. */

import { around, type Box, GAP, type Point } from "../../../graph/layout"
import { type Drawing, placed } from "../drawing"
import { boxesOf, boxOfNote } from "./boxes"
import { choiceOf } from "./choosing"
import { foldsOf } from "./folding"
import { notesOf, withNotes } from "./notes"

export interface Places {
  steps: Map<string, Point>
  notes: Map<string, Point>
}

const whole = ({ x, y }: Point) => ({ x: Math.round(x), y: Math.round(y) })

/** What is folded into a loop goes with it. */
export function movedTo(drawing: Drawing, { steps, notes }: Places): Drawing {
  const places = new Map([...steps].map(([id, at]) => [id, whole(at)]))
  const before = new Map(drawing.steps.map(({ id, position }) => [id, position]))
  for (const [loop, body] of foldsOf(drawing)) {
    const [from, to] = [before.get(loop)!, steps.get(loop)]
    if (!to) continue
    for (const [id, { x, y }] of before)
      if (body.has(id)) places.set(id, whole({ x: x + to.x - from.x, y: y + to.y - from.y }))
  }
  return withNotes(placed(drawing, places), (note) =>
    notes.has(note.id) ? { ...note, position: whole(notes.get(note.id)!) } : note,
  )
}

/** The chosen steps and notes where `arrange` puts their boxes. */
function arranged(drawing: Drawing, arrange: (boxes: Box[]) => Point[]): Drawing {
  const { steps, notes } = choiceOf(drawing)
  const ofSteps = boxesOf(drawing)
  const ofNotes = new Map(notesOf(drawing.rest).map((note) => [note.id, boxOfNote(note)]))
  const places = arrange([...steps.map((id) => ofSteps.get(id)!), ...notes.map((id) => ofNotes.get(id)!)])
  return movedTo(drawing, {
    steps: new Map(steps.map((id, place) => [id, places[place]])),
    notes: new Map(notes.map((id, place) => [id, places[steps.length + place]])),
  })
}

export const movedBy = (drawing: Drawing, by: Point) =>
  arranged(drawing, (boxes) => boxes.map(({ x, y }) => ({ x: x + by.x, y: y + by.y })))

type Axis = "x" | "y"

const LENGTH = { x: "width", y: "height" } as const

/** One after the other along an axis, as they stand: `at` says where, from the box and the end of the one before. */
function inTurn(boxes: Box[], along: Axis, at: (box: Box, end: number | undefined) => number): Point[] {
  const places = new Map<Box, Point>()
  let end: number | undefined
  for (const box of boxes.toSorted((a, b) => a[along] - b[along])) {
    const begin = at(box, end)
    places.set(box, { ...box, [along]: begin })
    end = begin + box[LENGTH[along]]
  }
  return boxes.map((box) => places.get(box)!)
}

/** In a row (along x) or a column, with the first of them; none comes to lie on another. */
export const aligned = (drawing: Drawing, along: Axis) =>
  arranged(drawing, (boxes) => {
    const first = boxes.reduce((a, b) => (b[along] < a[along] ? b : a))
    const lined = boxes.map((box) =>
      along === "x" ? { ...box, y: first.y + (first.height - box.height) / 2 } : { ...box, x: first.x },
    )
    return inTurn(lined, along, (box, end) => Math.max(box[along], (end ?? -Infinity) + GAP[along]))
  })

/** With the same room between each and the next. */
export const distributed = (drawing: Drawing, along: Axis) =>
  arranged(drawing, (boxes) => {
    const free = boxes.reduce((left, box) => left - box[LENGTH[along]], around(boxes)[LENGTH[along]])
    const gap = Math.max(GAP[along], free / (boxes.length - 1))
    return inTurn(boxes, along, (box, end) => (end === undefined ? box[along] : end + gap))
  })
