import { expect, test } from "vitest"
import type { Definition } from "../../../api"
import { definitionOf, type Drawing, drawingOf } from "../drawing"
import { invalidTargets, type InsertionPoint, withNewStep, withoutSelection } from "./graphEdits"
import { stepBoxes } from "./boxes"
import { withSelection } from "./selection"
import { withRenamedSteps } from "./stepRenames"

const add = (drawing: Drawing, type: string, after?: string, where: InsertionPoint = {}) =>
  withNewStep(after ? withSelection(drawing, { steps: [after] }) : drawing, type, {}, where, { x: 0, y: 0 })

const lines = (drawing: Drawing) =>
  drawing.edges.map(({ source, sourceHandle, target }) =>
    [source, sourceHandle, target].filter(Boolean).join(" "),
  )

function overlaps(drawing: Drawing) {
  const boxes = [...stepBoxes(drawing).values()]
  return boxes.some((a) =>
    boxes.some(
      (b) =>
        a !== b && a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height,
    ),
  )
}

const at = (id: string, x: number, y = 0) => ({ id, type: "number", position: { x, y } })

test("new steps follow the chosen one by its free ports, and none lies on another", () => {
  let drawing = add(drawingOf({ language: 2 }), "condition")
  drawing = add(add(drawing, "approval"), "for_each", "condition")
  drawing = add(add(drawing, "log"), "set", "for_each")
  drawing = add(drawing, "http", "approval")
  expect(lines(drawing)).toEqual([
    "condition true approval",
    "condition false for_each",
    "for_each item log",
    "for_each done set",
    "approval approved http",
  ])
  expect(overlaps(drawing)).toBe(false)
  expect(drawing.steps.filter(({ selected }) => selected).map(({ id }) => id)).toEqual(["http"])
})

test("a step that is put into an edge keeps the order of the inputs behind it, and the others make room", () => {
  const before = drawingOf({
    language: 2,
    nodes: [at("a", 0), at("b", 0, 80), at("minus", 252), at("last", 504)],
    edges: [
      { source: "a", target: "minus", sourceHandle: "x" },
      { source: "b", target: "minus" },
      { source: "minus", target: "last" },
    ],
  })
  const drawing = add(withSelection(before, { edges: [before.edges[0].id] }), "for_each")
  expect(lines(drawing)).toEqual(["a x for_each", "for_each done minus", "b minus", "minus last"])
  expect(overlaps(drawing)).toBe(false)
  expect(drawing.steps.map(({ position }) => position.y)).toEqual([0, 80, 0, 0, 0])
  const [a, , minus, last, loop] = drawing.steps.map(({ position }) => position.x)
  expect([a < loop, loop < minus, last - minus]).toEqual([true, true, 252])
})

test("at level 1 what is new is written as the Thaiyyal editor writes it, and nothing else is changed", () => {
  const file: Definition = {
    nodes: [{ id: "1", type: "condition", position: { x: 0.25, y: 1.5 }, width: 150 }],
    edges: [],
  }
  const { nodes, edges } = definitionOf(add(drawingOf(file), "renderer", "1"))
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
  const drawing = add(add(add(drawingOf({ language: 2 }), "set"), "condition"), "log")
  expect([...invalidTargets(drawing, { step: "condition", port: "true" })].sort()).toEqual([
    "condition",
    "log",
    "set",
  ])
  expect(invalidTargets(drawing, { step: "condition", port: "false" }).has("log")).toBe(false)
})

test("pinned results are renamed and removed with their steps", () => {
  const _samples = { inputs: { n: 1 }, results: { a: 1, b: 2 } }
  const drawing = drawingOf({ nodes: [at("a", 0), at("b", 300)], _samples })
  const renamed = withRenamedSteps(drawing, { nodes: [at("c", 0), at("b", 300)] }, { a: "c" })
  expect(renamed.rest._samples).toEqual({ inputs: { n: 1 }, results: { c: 1, b: 2 } })
  const without = (...steps: string[]) => withoutSelection(withSelection(renamed, { steps })).rest._samples
  expect(without("b")).toEqual({ inputs: { n: 1 }, results: { c: 1 } })
  expect(without("b", "c")).toEqual({ inputs: { n: 1 } })
})
