import { expect, test } from "vitest"
import type { Definition } from "../../api"
import { definitionOf, toEditorGraph, freeId, idsOf } from "./editorGraph"
import { withRenamedSteps } from "./canvas/stepRenames"

/** A definition as the original editor exports it. */
const exported: Definition = {
  nodes: [
    { id: "1", type: "number", data: { value: 5, label: "number 1" }, position: { x: 0, y: 0 } },
    {
      id: "2",
      type: "condition",
      data: { condition: ">0", _executionData: 3 },
      position: { x: 200, y: 40 },
      dragHandle: ".x",
    },
    { id: "3", type: "renderer", data: {}, position: { x: 400, y: 0 } },
  ],
  edges: [
    { id: "reactflow__edge-1-2", source: "1", target: "2", targetHandle: null },
    { id: "reactflow__edge-2true-3", source: "2", target: "3", sourceHandle: "true", targetHandle: null },
    { source: "2", target: "3", condition: "false" }, // the legacy name of `sourceHandle`
    { source: "1", target: "3", sourceHandle: "" }, // a port that is never taken
  ],
}

test("a definition of the original editor is the same after it was opened and saved", () => {
  expect(definitionOf(toEditorGraph(exported))).toEqual(exported)
})

test("fields that the canvas does not know are preserved", () => {
  const definition = {
    language: 2,
    name: "n",
    inputs: { a: { type: "number" } },
    nodes: [{ id: "a", type: "log", policy: { queue: "q" }, position: { x: 1, y: 2 } }],
    edges: [],
  }
  expect(definitionOf(toEditorGraph(definition))).toEqual(definition)
})

test("steps without positions get a layout, from left to right", () => {
  const nodes = [{ id: "a" }, { id: "b" }]
  const { steps } = toEditorGraph({ nodes, edges: [{ source: "a", target: "b" }] })
  expect(steps[0].position.x).toBeLessThan(steps[1].position.x)
})

test("edges follow a renamed step", () => {
  const nodes = exported.nodes!.map((node) => (node.id === "2" ? { ...node, id: "check" } : node))
  const graph = withRenamedSteps(toEditorGraph(exported), { nodes }, { "2": "check" })
  expect(definitionOf(graph).edges?.map(({ source, target }) => `${source}>${target}`)).toEqual([
    "1>check",
    "check>3",
    "check>3",
    "1>3",
  ])
})

test("ids of new steps are free", () => {
  const taken = idsOf(toEditorGraph({ nodes: [{ id: "log" }, { id: "log_2" }, { id: "9" }], edges: [] }))
  const wanted = ["log", "log_2", "set", "set_2", "9"]
  expect(wanted.map((id) => freeId(taken, id))).toEqual(["log_3", "log_3", "set", "set_2", "9_2"])
})
