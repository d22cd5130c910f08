import { expect, test, vi } from "vitest"

vi.stubGlobal("document", { visibilityState: "visible", addEventListener: () => {} })
const { normalizeDefinition, withUniqueIds } = await import("./workflowFiles")

test("steps that a file calls alike are drawn as two", () => {
  const nodes = [{ id: "a" }, { id: "a", type: "log" }, { id: "a_2" }, { id: "", type: "log" }]
  const { definition, doubts } = withUniqueIds({ nodes })
  expect(definition.nodes!.map(({ id }) => id)).toEqual(["a", "a_3", "a_2", "log"])
  expect(doubts.map(({ step }) => step)).toEqual(["a_3", "log"])
  expect(withUniqueIds({ nodes: nodes.slice(1, 3) })).toEqual({
    definition: { nodes: nodes.slice(1, 3) },
    doubts: [],
  })
})

test("a file whose lists hold something else is told so", () => {
  expect(() => normalizeDefinition({ nodes: [null] })).toThrow("`nodes` are no list")
  expect(() => normalizeDefinition({ nodes: [], edges: {} })).toThrow("`edges` are no list")
  for (const other of [[], "nodes", null]) expect(() => normalizeDefinition(other)).toThrow("no object")
})

test("what the node takes is opened: without edges, without steps, and at level 1 in any letter case", () => {
  const whole = { nodes: [{ id: "a" }], edges: [] }
  expect(normalizeDefinition({ nodes: [{ id: "a" }] })).toEqual({ definition: whole, doubts: [] })
  expect(normalizeDefinition({ nodes: [{ id: "a" }], edges: null }).definition).toEqual(whole)
  expect(normalizeDefinition({ Nodes: [{ ID: "a" }], EDGES: [] }).definition).toEqual(whole)
  expect(normalizeDefinition({}).definition).toEqual({ nodes: [], edges: [] })
  expect(normalizeDefinition({}).doubts[0].message).toContain("is it a workflow?")
})

test("ids and ports that are no texts become texts, or the file is refused with their place", () => {
  const { definition, doubts } = normalizeDefinition({
    nodes: [{ id: 1 }, { id: "b" }],
    edges: [{ source: 1, target: "b", sourceHandle: true, condition: null }],
  })
  expect(definition).toEqual({
    nodes: [{ id: "1" }, { id: "b" }],
    edges: [{ source: "1", target: "b", sourceHandle: "true", condition: null }],
  })
  expect(doubts).toHaveLength(3)
  expect(() => normalizeDefinition({ nodes: [{ id: { a: 1 } }] })).toThrow("`nodes[0].id` is no text")
  expect(() => normalizeDefinition({ nodes: [], edges: [{ condition: {} }] })).toThrow(
    "`edges[0].condition` is no text",
  )
})
