import { expect, test } from "vitest"
import { definitionOf, type Drawing, drawingOf, withStep } from "../drawing"
import { withoutChosen } from "./adding"
import { aligned, distributed, movedBy } from "./arranging"
import { beside, chosen, everything } from "./choosing"
import { areaFor, culled } from "./culling"
import { hiddenOf, withFold } from "./folding"
import { notesOf, withNote } from "./notes"
import { partOf, withPart } from "./pasting"
import { pictureOf } from "./picture"
import { looksAlike, shownOf } from "./shown"
import { viewWith } from "./useFollowing"

const at = (id: string, x: number, y: number, type = "set") => ({ id, type, position: { x, y } })
const places = ({ steps }: Drawing) => steps.map(({ position: { x, y } }) => [x, y])
const all = (drawing: Drawing) => chosen(drawing, everything(drawing))
const note = { id: "note", text: "Ask Ann", position: { x: 0, y: 400 }, width: 200, height: 80 }

const looped = () =>
  drawingOf({
    language: 2,
    nodes: [at("each", 0, 0, "for_each"), at("one", 300, 0), at("two", 600, 0), at("after", 300, 100)],
    edges: [
      { source: "each", target: "one", sourceHandle: "item" },
      { source: "one", target: "two" },
      { source: "each", target: "after" },
    ],
    _notes: [note, "of another tool"],
  })

test("aligned steps stand in a line, and none on another", () => {
  const drawing = all(drawingOf({ nodes: [at("a", 0, 10), at("b", 30, 200), at("c", 900, 10)] }))
  expect(places(aligned(drawing, "x")).join(" ")).toBe("0,10 252,10 900,10")
  expect(places(aligned(drawing, "y")).join(" ")).toBe("0,10 0,200 0,84")
  expect(places(distributed(drawing, "x")).join(" ")).toBe("0,10 450,200 900,10")
})

test("folding changes nothing of the definition, and the body goes with its loop", () => {
  const open = looped()
  const folded = chosen(withFold(open, "each", true), { steps: ["each"] })
  expect([...hiddenOf(folded)]).toEqual(["one", "two"])
  expect(definitionOf(folded)).toBe(definitionOf(open))
  expect(places(movedBy(folded, { x: 5, y: 0 })).join(" ")).toBe("5,0 305,0 605,0 300,100")
  expect(partOf(folded).nodes).toHaveLength(3)
  expect(hiddenOf(chosen(folded, { steps: ["two"] })).size).toBe(0)
})

test("a folded loop shows what is wrong in its body", () => {
  const marks = new Map([["two", { problem: "values is missing" }]])
  const { nodes } = shownOf(withFold(looped(), "each", true), () => undefined, marks, {
    nodes: [],
    edges: [],
  })
  expect(nodes.find(({ id }) => id === "each")!.data).toMatchObject({ problem: "two: values is missing" })
})

test("a key that is typed has no other step and no edge drawn again", () => {
  const show = (drawing: Drawing, before = { nodes: [], edges: [] } as ReturnType<typeof shownOf>) =>
    shownOf(drawing, () => ({ status: "completed" }), new Map(), before)
  const drawing = looped()
  const before = show(drawing)
  const next = show(withStep(drawing, { id: "two", type: "log" }), before)
  expect(next.nodes.filter((node) => !before.nodes.includes(node)).map(({ id }) => id)).toEqual(["two"])
  expect(next.edges).toBe(before.edges)
})

test("the canvas is looked at anew for a label, a port or a place, and not for other fields", () => {
  const drawing = drawingOf({ language: 2, nodes: [at("ask", 0, 0, "approval")], edges: [] })
  const withData = (data: Record<string, string | string[]>) =>
    withStep(drawing, { id: "ask", type: "approval", data })
  expect(looksAlike(withData({ title: "Pay?" }), drawing)).toBe(true)
  const others = [
    withData({ label: "Ask" }),
    withData({ choices: ["a", "b"] }),
    withData({ remind: "1h" }),
    withStep(drawing, { id: "ask", type: "wait_signal" }),
    movedBy(all(drawing), { x: 20, y: 0 }),
    all(drawing),
    withFold(drawing, "ask", true),
  ]
  expect(others.filter((other) => looksAlike(other, drawing))).toEqual([])
})

test("notes are copied, changed and removed, and what else stands among them stays", () => {
  const drawing = chosen(looped(), { notes: ["note"] })
  const pasted = withPart(drawing, partOf(drawing), { x: -50, y: -50, width: 900, height: 900 })
  expect(notesOf(pasted.rest).map(({ id, position }) => [id, position.y])).toEqual([
    ["note", 400],
    ["note_2", 502],
  ])
  const left = withoutChosen(withNote(pasted, "note", { text: "" }))
  expect(left.rest._notes).toEqual([{ ...note, text: "" }, "of another tool"])
})

test("arrows follow the edges, and down comes to all that is drawn", () => {
  const drawing = looped()
  expect(beside(drawing, { kind: "steps", id: "each" }, "ArrowRight")?.id).toBe("one")
  expect(beside(drawing, { kind: "steps", id: "after" }, "ArrowLeft")?.id).toBe("each")
  const met = []
  for (let here = beside(drawing, undefined, "ArrowDown"); here; here = beside(drawing, here, "ArrowDown"))
    met.push(here.id)
  expect(met).toEqual(["each", "note", "one", "after", "two"])
})

test("the view moves no more than it must, and comes near enough to read", () => {
  const [box, view] = [
    { x: 100, y: 100, width: 200, height: 50 },
    { x: 0, y: 0, zoom: 1 },
  ]
  expect(viewWith(box, view, 800, 600)).toEqual(view)
  expect(viewWith({ ...box, x: 700 }, view, 800, 600)).toEqual({ ...view, x: -128 })
  expect(viewWith(box, { ...view, zoom: 0.1 }, 800, 600)).toEqual({ x: 240, y: 200, zoom: 0.8 })
})

test("in a picture texts stay texts", () => {
  const text = '</text><script>"&\u0000'
  const drawing = withNote(withStep(looped(), { id: "one", type: text, data: { label: text } }), "note", {
    text,
  })
  const picture = pictureOf(drawing, text)
  expect(picture).not.toMatch(/<script|\u0000/)
  expect(picture.match(/&#60;script&#62;/g)).toHaveLength(4)
  expect(picture.match(/marker-end/g)).toHaveLength(3)
})

test("what is far out of view is left out, but for an edge that crosses the view and the step that Tab comes to", () => {
  const drawing = drawingOf({
    nodes: [
      at("first", -9000, 0),
      at("left", -5000, 0),
      at("here", 0, 0),
      at("right", 5000, 0),
      at("last", 6000, 0),
    ],
    edges: [
      { source: "left", target: "right" },
      { source: "right", target: "last" },
    ],
  })
  const view = { x: 0, y: 0, width: 800, height: 600 }
  const area = areaFor(view, undefined)
  const { nodes, edges } = culled(
    shownOf(drawing, () => undefined, new Map(), { nodes: [], edges: [] }),
    area,
  )
  expect(nodes.filter(({ className }) => !className).map(({ id }) => id)).toEqual(["first", "here"])
  expect(edges.map(({ hidden }) => !!hidden)).toEqual([false, true])
  expect(areaFor({ ...view, x: 100 }, area)).toBe(area)
  expect(areaFor({ ...view, x: 300 }, area)).not.toBe(area)
})
