import { expect, test } from "vitest"
import type { Definition } from "../../../api"
import { definitionOf, toEditorGraph } from "../editorGraph"
import { looksLikeWorkflow, resolveIdConflicts, extractFragment, withFragment } from "./fragments"

const VIEW = { x: -100, y: -100, width: 1000, height: 1000 }
const graph = toEditorGraph({
  language: 2,
  name: "orders",
  nodes: ["a", "b", "c"].map((id, place) => ({ id, type: "log", position: { x: place * 252, y: 0 } })),
  edges: [
    { source: "a", target: "b" },
    { source: "b", target: "c" },
  ],
})
const choose = (...ids: string[]) => ({
  ...graph,
  steps: graph.steps.map((step) => ({ ...step, selected: ids.includes(step.id) })),
})

test("a copy has the chosen steps, the edges between them, and the language that they are written in", () => {
  const fragment = extractFragment(choose("b", "c"))
  expect(fragment).toMatchObject({ language: 2, nodes: [{ id: "b" }, { id: "c" }], edges: [{ source: "b" }] })
  expect(Object.keys(fragment)).toEqual(["language", "nodes", "edges"])
  expect(looksLikeWorkflow(JSON.stringify(fragment))).toBe(true)
})

test("steps whose ids are taken get free ones, of which each is given once", () => {
  const nodes = [{ id: "a" }, { id: "a_2" }, { id: "x" }, { id: "b" }]
  expect(resolveIdConflicts(graph, { nodes })).toEqual({ a: "a_3", b: "b_2" })
})

test("pasted steps are placed in free space, retain their relative positions, and are selected", () => {
  const nodes = [
    { id: "d", position: { x: 0, y: 0 } },
    { id: "e", position: { x: 252, y: 30 } },
  ]
  const { steps } = withFragment(choose("a"), { nodes, edges: [] }, VIEW)
  const [d, e] = steps.slice(3).map(({ position }) => position)
  expect([e.x - d.x, e.y - d.y]).toEqual([252, 30])
  expect(d.y).toBeGreaterThanOrEqual(60)
  expect(steps.filter(({ selected }) => selected).map(({ id }) => id)).toEqual(["d", "e"])
  const far = withFragment(graph, { nodes, edges: [] }, { ...VIEW, x: 5000 }).steps[3].position
  expect(far.x).toBeGreaterThan(5000)
})

test("pasting a workflow on an empty canvas adds its inputs, and preserves an existing title", () => {
  const whole = { name: "other", inputs: { n: { type: "number" } }, nodes: [{ id: "a" }], edges: [] }
  const into = (definition: Definition) => definitionOf(withFragment(toEditorGraph(definition), whole, VIEW))
  expect(into({ language: 2 })).toMatchObject({ name: "other", inputs: whole.inputs, language: undefined })
  expect(into({ name: "mine" })).toMatchObject({ name: "mine" })
  expect(definitionOf(withFragment(graph, { ...whole, nodes: [{ id: "z" }] }, VIEW)).inputs).toBeUndefined()
})

test("steps are copied with only their own pinned results, and never inherit an orphaned one", () => {
  const rest = { _samples: { inputs: { n: 1 }, results: { a: 1, b: 2, gone: 3 } } }
  expect(extractFragment({ ...choose("b", "c"), rest })._samples).toEqual({ results: { b: 2 } })
  const fragment = {
    nodes: [{ id: "d" }, { id: "gone" }],
    _samples: { inputs: { n: 9 }, results: { a: 8, d: null } },
  }
  const pasted = withFragment({ ...graph, rest }, fragment, VIEW).rest._samples
  expect(pasted).toEqual({ inputs: { n: 1 }, results: { a: 1, b: 2, d: null } })
  expect(withFragment(toEditorGraph({}), fragment, VIEW).rest._samples).toEqual({
    inputs: { n: 9 },
    results: { d: null },
  })
})

test("what people have on their clipboard besides is no workflow", () => {
  for (const text of ["", "hello", "nodes are nice", '{"a": 1}', "[1]", "https://a.example/nodes"])
    expect(looksLikeWorkflow(text)).toBe(false)
  expect(looksLikeWorkflow("# by hand\nlanguage: 2\nnodes:\n  - {id: a}\n")).toBe(true)
})
