import { expect, test } from "vitest"
import { definitionOf, type EditorGraph, toEditorGraph, withStep } from "../editorGraph"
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
const positions = ({ steps }: EditorGraph) => steps.map(({ position: { x, y } }) => [x, y])
const all = (graph: EditorGraph) => withSelection(graph, fullSelection(graph))
const note = { id: "note", text: "Ask Ann", position: { x: 0, y: 400 }, width: 200, height: 80 }

const looped = () =>
  toEditorGraph({
    language: 2,
    nodes: [at("each", 0, 0, "for_each"), at("one", 300, 0), at("two", 600, 0), at("after", 300, 100)],
    edges: [
      { source: "each", target: "one", sourceHandle: "item" },
      { source: "one", target: "two" },
      { source: "each", target: "after" },
    ],
    _notes: [note, "of another tool"],
  })

test("aligned steps form a line without overlapping", () => {
  const graph = all(toEditorGraph({ nodes: [at("a", 0, 10), at("b", 30, 200), at("c", 900, 10)] }))
  expect(positions(alignSelection(graph, "x")).join(" ")).toBe("0,10 252,10 900,10")
  expect(positions(alignSelection(graph, "y")).join(" ")).toBe("0,10 0,200 0,84")
  expect(positions(distributeSelection(graph, "x")).join(" ")).toBe("0,10 450,200 900,10")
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

test("typing does not rerender other steps or edges", () => {
  const show = (
    graph: EditorGraph,
    before = { nodes: [], edges: [] } as ReturnType<typeof buildFlowElements>,
  ) => buildFlowElements(graph, () => ({ status: "completed" }), new Map(), before)
  const graph = looped()
  const before = show(graph)
  const next = show(withStep(graph, { id: "two", type: "log" }), before)
  expect(next.nodes.filter((node) => !before.nodes.includes(node)).map(({ id }) => id)).toEqual(["two"])
  expect(next.edges).toBe(before.edges)
})

test("the canvas is looked at anew for a label, a port or a place, and not for other fields", () => {
  const graph = toEditorGraph({ language: 2, nodes: [at("ask", 0, 0, "approval")], edges: [] })
  const withData = (data: Record<string, string | string[]>) =>
    withStep(graph, { id: "ask", type: "approval", data })
  expect(rendersIdentically(withData({ title: "Pay?" }), graph)).toBe(true)
  const others = [
    withData({ label: "Ask" }),
    withData({ choices: ["a", "b"] }),
    withData({ remind: "1h" }),
    withStep(graph, { id: "ask", type: "wait_signal" }),
    moveSelectionBy(all(graph), { x: 20, y: 0 }),
    all(graph),
    withFold(graph, "ask", true),
  ]
  expect(others.filter((other) => rendersIdentically(other, graph))).toEqual([])
})

test("notes are copied, changed and removed, and other entries in their list are preserved", () => {
  const graph = withSelection(looped(), { notes: ["note"] })
  const pasted = withFragment(graph, extractFragment(graph), { x: -50, y: -50, width: 900, height: 900 })
  expect(notesOf(pasted.rest).map(({ id, position }) => [id, position.y])).toEqual([
    ["note", 400],
    ["note_2", 502],
  ])
  const left = withoutSelection(withNote(pasted, "note", { text: "" }))
  expect(left.rest._notes).toEqual([{ ...note, text: "" }, "of another tool"])
})

test("arrow keys follow the edges, and Down reaches everything on the canvas", () => {
  const graph = looped()
  expect(adjacentItem(graph, { kind: "steps", id: "each" }, "ArrowRight")?.id).toBe("one")
  expect(adjacentItem(graph, { kind: "steps", id: "after" }, "ArrowLeft")?.id).toBe("each")
  const visited = []
  for (
    let here = adjacentItem(graph, undefined, "ArrowDown");
    here;
    here = adjacentItem(graph, here, "ArrowDown")
  )
    visited.push(here.id)
  expect(visited).toEqual(["each", "note", "one", "after", "two"])
})

test("the view moves no more than it must, and comes near enough to read", () => {
  const [box, view] = [
    { x: 100, y: 100, width: 200, height: 50 },
    { x: 0, y: 0, zoom: 1 },
  ]
  expect(viewportShowing(box, view, 800, 600, 1)).toEqual(view)
  expect(viewportShowing({ ...box, x: 700 }, view, 800, 600, 1)).toEqual({ ...view, x: -128 })
  expect(viewportShowing(box, { ...view, zoom: 0.1 }, 800, 600, 0.8)).toEqual({ x: 240, y: 214, zoom: 0.8 })
  expect(viewportShowing({ ...box, width: 1488 }, view, 800, 600, 1)).toMatchObject({ x: -22, zoom: 0.5 })
})

test("in a picture texts stay texts", () => {
  const text = '</text><script>"&\u0000'
  const graph = withNote(withStep(looped(), { id: "one", type: text, data: { label: text } }), "note", {
    text,
  })
  const picture = exportSvg(graph, text)
  expect(picture).not.toMatch(/<script|\u0000/)
  expect(picture.match(/&#60;script&#62;/g)).toHaveLength(4)
  expect(picture.match(/marker-end/g)).toHaveLength(3)
})

test("what is far out of view is left out, but for an edge that crosses the view and the step that Tab comes to", () => {
  const graph = toEditorGraph({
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
    buildFlowElements(graph, () => undefined, new Map(), { nodes: [], edges: [] }),
    area,
  )
  expect(nodes.filter(({ className }) => !className).map(({ id }) => id)).toEqual(["first", "here"])
  expect(edges.map(({ hidden }) => !!hidden)).toEqual([false, true])
  expect(renderAreaFor({ ...view, x: 100 }, area)).toBe(area)
  expect(renderAreaFor({ ...view, x: 300 }, area)).not.toBe(area)
})
