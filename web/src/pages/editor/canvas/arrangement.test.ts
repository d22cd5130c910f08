import { expect, test } from "vitest"
import { definitionOf, type Drawing, drawingOf, withStep } from "../drawing"
import { withoutSelection } from "./graphEdits"
import { alignSelection, distributeSelection, moveSelectionBy } from "./arrangement"
import { adjacentItem, withSelection, fullSelection } from "./selection"
import { renderAreaFor, cullElements } from "./culling"
import { hiddenSteps, withFold } from "./loopFolding"
import { notesOf, withNote } from "./notes"
import { extractFragment, withFragment } from "./fragments"
import { exportSvg } from "./svgExport"
import { rendersIdentically, buildFlowElements } from "./flowElements"
import { viewportShowing } from "./useAutoPan"

const at = (id: string, x: number, y: number, type = "set") => ({ id, type, position: { x, y } })
const positions = ({ steps }: Drawing) => steps.map(({ position: { x, y } }) => [x, y])
const all = (drawing: Drawing) => withSelection(drawing, fullSelection(drawing))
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
  expect(positions(alignSelection(drawing, "x")).join(" ")).toBe("0,10 252,10 900,10")
  expect(positions(alignSelection(drawing, "y")).join(" ")).toBe("0,10 0,200 0,84")
  expect(positions(distributeSelection(drawing, "x")).join(" ")).toBe("0,10 450,200 900,10")
})

test("folding changes nothing of the definition, and the body goes with its loop", () => {
  const open = looped()
  const folded = withSelection(withFold(open, "each", true), { steps: ["each"] })
  expect([...hiddenSteps(folded)]).toEqual(["one", "two"])
  expect(definitionOf(folded)).toBe(definitionOf(open))
  expect(positions(moveSelectionBy(folded, { x: 5, y: 0 })).join(" ")).toBe("5,0 305,0 605,0 300,100")
  expect(extractFragment(folded).nodes).toHaveLength(3)
  expect(hiddenSteps(withSelection(folded, { steps: ["two"] })).size).toBe(0)
})

test("a folded loop shows what is wrong in its body", () => {
  const issues = new Map([["two", { problem: "values is missing" }]])
  const { nodes } = buildFlowElements(withFold(looped(), "each", true), () => undefined, issues, {
    nodes: [],
    edges: [],
  })
  expect(nodes.find(({ id }) => id === "each")!.data).toMatchObject({ problem: "two: values is missing" })
})

test("a key that is typed has no other step and no edge drawn again", () => {
  const show = (
    drawing: Drawing,
    before = { nodes: [], edges: [] } as ReturnType<typeof buildFlowElements>,
  ) => buildFlowElements(drawing, () => ({ status: "completed" }), new Map(), before)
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
  expect(rendersIdentically(withData({ title: "Pay?" }), drawing)).toBe(true)
  const others = [
    withData({ label: "Ask" }),
    withData({ choices: ["a", "b"] }),
    withData({ remind: "1h" }),
    withStep(drawing, { id: "ask", type: "wait_signal" }),
    moveSelectionBy(all(drawing), { x: 20, y: 0 }),
    all(drawing),
    withFold(drawing, "ask", true),
  ]
  expect(others.filter((other) => rendersIdentically(other, drawing))).toEqual([])
})

test("notes are copied, changed and removed, and what else stands among them stays", () => {
  const drawing = withSelection(looped(), { notes: ["note"] })
  const pasted = withFragment(drawing, extractFragment(drawing), { x: -50, y: -50, width: 900, height: 900 })
  expect(notesOf(pasted.rest).map(({ id, position }) => [id, position.y])).toEqual([
    ["note", 400],
    ["note_2", 502],
  ])
  const left = withoutSelection(withNote(pasted, "note", { text: "" }))
  expect(left.rest._notes).toEqual([{ ...note, text: "" }, "of another tool"])
})

test("arrows follow the edges, and down comes to all that is drawn", () => {
  const drawing = looped()
  expect(adjacentItem(drawing, { kind: "steps", id: "each" }, "ArrowRight")?.id).toBe("one")
  expect(adjacentItem(drawing, { kind: "steps", id: "after" }, "ArrowLeft")?.id).toBe("each")
  const visited = []
  for (
    let here = adjacentItem(drawing, undefined, "ArrowDown");
    here;
    here = adjacentItem(drawing, here, "ArrowDown")
  )
    visited.push(here.id)
  expect(visited).toEqual(["each", "note", "one", "after", "two"])
})

test("the view moves no more than it must, and comes near enough to read", () => {
  const [box, view] = [
    { x: 100, y: 100, width: 200, height: 50 },
    { x: 0, y: 0, zoom: 1 },
  ]
  expect(viewportShowing(box, view, 800, 600)).toEqual(view)
  expect(viewportShowing({ ...box, x: 700 }, view, 800, 600)).toEqual({ ...view, x: -128 })
  expect(viewportShowing(box, { ...view, zoom: 0.1 }, 800, 600)).toEqual({ x: 240, y: 200, zoom: 0.8 })
})

test("in a picture texts stay texts", () => {
  const text = '</text><script>"&\u0000'
  const drawing = withNote(withStep(looped(), { id: "one", type: text, data: { label: text } }), "note", {
    text,
  })
  const picture = exportSvg(drawing, text)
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
  const area = renderAreaFor(view, undefined)
  const { nodes, edges } = cullElements(
    buildFlowElements(drawing, () => undefined, new Map(), { nodes: [], edges: [] }),
    area,
  )
  expect(nodes.filter(({ className }) => !className).map(({ id }) => id)).toEqual(["first", "here"])
  expect(edges.map(({ hidden }) => !!hidden)).toEqual([false, true])
  expect(renderAreaFor({ ...view, x: 100 }, area)).toBe(area)
  expect(renderAreaFor({ ...view, x: 300 }, area)).not.toBe(area)
})
