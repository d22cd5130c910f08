import { expect, test } from "vitest"
import type { Definition, WorkflowNode } from "../../api"
import { withFragment } from "./canvas/fragments"
import { withEdge, withNewStep } from "./canvas/graphEdits"
import { definitionOf, type EditorGraph, toEditorGraph, withStep } from "./editorGraph"
import { withNamedPorts } from "./namedPorts"

const pair = (first: Partial<WorkflowNode>, language = 2, [a, b] = "ab"): Definition => ({
  language,
  nodes: [
    { id: a, ...first },
    { id: b, type: "log" },
  ],
  edges: [{ source: a, target: b }],
})

function portsAfter(definition: Definition, edit: (graph: EditorGraph) => EditorGraph) {
  const before = toEditorGraph(definition)
  return definitionOf(withNamedPorts(before, edit(before))).edges!.map(({ sourceHandle }) => sourceHandle)
}

const VIEW = { x: 0, y: 0, width: 900, height: 900 }

test.each([
  ["approval", "approved"],
  ["condition", "true"],
  ["for_each", undefined],
  ["set", undefined],
])("the edge of a step that becomes a %s gets the port %s", (type, port) => {
  expect(portsAfter(pair({ type: "http" }), (graph) => withStep(graph, { id: "a", type }))).toEqual([port])
})

test("adding a timeout moves the edge of a wait_signal to received", () => {
  const node = { id: "a", type: "wait_signal", data: { timeout: "1h" } }
  expect(portsAfter(pair({ type: node.type }), (graph) => withStep(graph, node))).toEqual(["received"])
})

test("inserting, connecting and pasting create no edge without a port", () => {
  const insert = (graph: EditorGraph) => withNewStep(graph, "approval", {}, { into: graph.edges[0].id }, VIEW)
  expect(portsAfter(pair({ type: "http" }), insert)).toEqual([undefined, "approved"])
  const connect = (graph: EditorGraph) => withEdge(graph, { step: "a", port: "large" }, "b")
  expect(portsAfter(pair({ type: "http" }), connect)).toEqual(["always", "large"])
  const paste = (graph: EditorGraph) => withFragment(graph, pair({ type: "approval" }, 2, "cd"), VIEW)
  expect(portsAfter(pair({ type: "http" }), paste)).toEqual([undefined, "approved"])
})

test("the editor does not guess the port of an edge that it did not create", () => {
  const stored = pair({ type: "approval" })
  expect(portsAfter(stored, (graph) => withStep(graph, { id: "b", type: "set" }))).toEqual([undefined])
  expect(portsAfter(pair({ type: "http" }), () => toEditorGraph(stored))).toEqual([undefined])
  const upgrade = (graph: EditorGraph) => ({ ...graph, rest: { language: 2 } })
  expect(portsAfter(pair({ type: "condition" }, 1), upgrade)).toEqual([undefined])
})
