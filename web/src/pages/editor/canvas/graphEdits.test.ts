import { expect, test } from "vitest"
import type { Definition } from "../../../api"
import { definitionOf, type EditorGraph, toEditorGraph } from "../editorGraph"
import { invalidTargets, type InsertionPoint, withNewStep, withoutSelection } from "./graphEdits"
import { stepBoxes } from "./boxes"
import { withSelection } from "./selection"
import { withRenamedSteps } from "./stepRenames"

const add = (graph: EditorGraph, type: string, after?: string, where: InsertionPoint = {}) =>
  withNewStep(after ? withSelection(graph, { steps: [after] }) : graph, type, {}, where, { x: 0, y: 0 })

const lines = (graph: EditorGraph) =>
  graph.edges.map(({ source, sourceHandle, target }) =>
    [source, sourceHandle, target].filter(Boolean).join(" "),
  )

function overlaps(graph: EditorGraph) {
  const boxes = [...stepBoxes(graph).values()]
  return boxes.some((a) =>
    boxes.some(
      (b) =>
        a !== b && a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height,
    ),
  )
}

const at = (id: string, x: number, y = 0) => ({ id, type: "number", position: { x, y } })

test("new steps follow the chosen one by its free ports, and none lies on another", () => {
  let graph = add(toEditorGraph({ language: 2 }), "condition")
  graph = add(add(graph, "approval"), "for_each", "condition")
  graph = add(add(graph, "log"), "set", "for_each")
  graph = add(graph, "http", "approval")
  expect(lines(graph)).toEqual([
    "condition true approval",
    "condition false for_each",
    "for_each item log",
    "for_each done set",
    "approval approved http",
  ])
  expect(overlaps(graph)).toBe(false)
  expect(graph.steps.filter(({ selected }) => selected).map(({ id }) => id)).toEqual(["http"])
})

test("inserting a step into an edge preserves the downstream input order, and moves other steps aside", () => {
  const before = toEditorGraph({
    language: 2,
    nodes: [at("a", 0), at("b", 0, 80), at("minus", 252), at("last", 504)],
    edges: [
      { source: "a", target: "minus", sourceHandle: "x" },
      { source: "b", target: "minus" },
      { source: "minus", target: "last" },
    ],
  })
  const graph = add(withSelection(before, { edges: [before.edges[0].id] }), "for_each")
  expect(lines(graph)).toEqual(["a x for_each", "for_each done minus", "b minus", "minus last"])
  expect(overlaps(graph)).toBe(false)
  expect(graph.steps.map(({ position }) => position.y)).toEqual([0, 80, 0, 0, 0])
  const [a, , minus, last, loop] = graph.steps.map(({ position }) => position.x)
  expect([a < loop, loop < minus, last - minus]).toEqual([true, true, 252])
})

test("at level 1 what is new is written as the Thaiyyal editor writes it, and nothing else is changed", () => {
  const file: Definition = {
    nodes: [{ id: "1", type: "condition", position: { x: 0.25, y: 1.5 }, width: 150 }],
    edges: [],
  }
  const { nodes, edges } = definitionOf(add(toEditorGraph(file), "renderer", "1"))
  expect(nodes![0]).toEqual(file.nodes![0])
  expect(nodes![1]).toMatchObject({ id: "renderer", data: { label: "renderer" } })
  expect(edges).toEqual([
    {
      id: "reactflow__edge-1true-renderer",
      source: "1",
      target: "renderer",
      sourceHandle: "true",
      targetHandle: null,
    },
  ])
})

test("a port leads neither back nor twice to one step", () => {
  const graph = add(add(add(toEditorGraph({ language: 2 }), "set"), "condition"), "log")
  expect([...invalidTargets(graph, { step: "condition", port: "true" })].sort()).toEqual([
    "condition",
    "log",
    "set",
  ])
  expect(invalidTargets(graph, { step: "condition", port: "false" }).has("log")).toBe(false)
})

test("pinned results are renamed and removed with their steps", () => {
  const _samples = { inputs: { n: 1 }, results: { a: 1, b: 2 } }
  const graph = toEditorGraph({ nodes: [at("a", 0), at("b", 300)], _samples })
  const renamed = withRenamedSteps(graph, { nodes: [at("c", 0), at("b", 300)] }, { a: "c" })
  expect(renamed.rest._samples).toEqual({ inputs: { n: 1 }, results: { c: 1, b: 2 } })
  const without = (...steps: string[]) => withoutSelection(withSelection(renamed, { steps })).rest._samples
  expect(without("b")).toEqual({ inputs: { n: 1 }, results: { c: 1 } })
  expect(without("b", "c")).toEqual({ inputs: { n: 1 } })
})
