import { expect, test } from "vitest"
import type { Definition } from "../../api"
import { diffDefinitions, edgeKey, summarizeDiff } from "./definitionDiff"

const before: Definition = {
  nodes: [
    { id: "a", type: "http", data: { url: "x", timeout: "1s" }, position: { x: 0, y: 0 } },
    { id: "b", type: "log", data: {} },
  ],
  edges: [{ source: "a", target: "b" }],
}

test("a moved step has not changed", () => {
  const moved = { ...before, nodes: before.nodes!.map((node) => ({ ...node, position: { x: 9, y: 9 } })) }
  expect(diffDefinitions(before, moved).steps.size).toBe(0)
})

test("removed items stay in the graph, and each changed field is listed", () => {
  const after: Definition = {
    nodes: [
      { id: "a", type: "http", data: { url: "y", timeout: "1s" } },
      { id: "c", type: "set" },
    ],
    edges: [{ source: "a", target: "c" }],
  }
  const found = diffDefinitions(before, after)
  expect(Object.fromEntries(found.steps)).toEqual({ a: "changed", b: "removed", c: "added" })
  expect(found.changes).toEqual([{ step: "a", field: "data.url", before: "x", after: "y" }])
  expect(found.edges.get(edgeKey({ source: "a", target: "b" }))).toBe("removed")
  expect(found.union.nodes?.map(({ id }) => id)).toEqual(["a", "c", "b"])
})

test("an edge that leads elsewhere is a change", () => {
  const edges = [{ source: "a", target: "b", sourceHandle: "error" }]
  expect(summarizeDiff(diffDefinitions(before, { ...before, edges }))).toBe("1 edge added, 1 edge removed")
  expect(summarizeDiff(diffDefinitions(before, before))).toBe("layout changes only")
})

test("operands that have changed places are a change of their step", () => {
  const nodes = [..."abc"].map((id) => ({ id, type: "log" }))
  const edges = [..."ab"].map((source) => ({ source, target: "c" }))
  const found = diffDefinitions({ nodes, edges }, { nodes, edges: edges.toReversed() })
  expect(found.changes).toEqual([
    { step: "c", field: "order of inputs", before: ["a", "b"], after: ["b", "a"] },
  ])
  expect([...found.steps]).toEqual([["c", "changed"]])
})

test("steps and columns in another order are changes", () => {
  const file = { id: "file", type: "format", data: { output_type: "CSV" } }
  const row = (value: Record<string, number>) => ({ id: "row", type: "log", data: { value } })
  const { changes } = diffDefinitions(
    { language: 2, nodes: [row({ a: 1, b: 2 }), file] },
    { language: 2, nodes: [file, row({ b: 2, a: 1 })] },
  )
  expect(changes.map(({ field }) => field)).toEqual(["order of steps", "order of data.value"])
})
