import { expect, test, vi } from "vitest"

vi.stubGlobal("document", { visibilityState: "visible", addEventListener: () => {} })
const { normalizeDefinition, withUniqueIds } = await import("./workflowFiles")

test("steps with duplicate IDs become two steps", () => {
  const nodes = [{ id: "a" }, { id: "a", type: "log" }, { id: "a_2" }, { id: "", type: "log" }]
  const { definition, warnings } = withUniqueIds({ nodes })
  expect(definition.nodes!.map(({ id }) => id)).toEqual(["a", "a_3", "a_2", "log"])
  expect(warnings.map(({ step }) => step)).toEqual(["a_3", "log"])
  expect(withUniqueIds({ nodes: nodes.slice(1, 3) })).toEqual({
    definition: { nodes: nodes.slice(1, 3) },
    warnings: [],
  })
})

test("a file with invalid list items is reported", () => {
  expect(() => normalizeDefinition({ nodes: [null] })).toThrow("`nodes` must be a list")
  expect(() => normalizeDefinition({ nodes: [], edges: {} })).toThrow("`edges` must be a list")
  for (const other of [[], "nodes", null])
    expect(() => normalizeDefinition(other)).toThrow("must be an object")
})

test("a definition opens without edges, without steps, and in any letter case in language version 1", () => {
  const whole = { nodes: [{ id: "a" }], edges: [] }
  expect(normalizeDefinition({ nodes: [{ id: "a" }] })).toEqual({ definition: whole, warnings: [] })
  expect(normalizeDefinition({ nodes: [{ id: "a" }], edges: null }).definition).toEqual(whole)
  expect(normalizeDefinition({ Nodes: [{ ID: "a" }], EDGES: [] }).definition).toEqual(whole)
  expect(normalizeDefinition({}).definition).toEqual({ nodes: [], edges: [] })
  expect(normalizeDefinition({}).warnings[0].message).toContain("Check that it is a workflow")
})

test("ids and ports that are no texts become texts, or the file is refused with their place", () => {
  const { definition, warnings } = normalizeDefinition({
    nodes: [{ id: 1 }, { id: "b" }],
    edges: [{ source: 1, target: "b", sourceHandle: true, condition: null }],
  })
  expect(definition).toEqual({
    nodes: [{ id: "1" }, { id: "b" }],
    edges: [{ source: "1", target: "b", sourceHandle: "true", condition: null }],
  })
  expect(warnings).toHaveLength(3)
  expect(() => normalizeDefinition({ nodes: [{ id: { a: 1 } }] })).toThrow("`nodes[0].id` must be a string")
  expect(() => normalizeDefinition({ nodes: [], edges: [{ condition: {} }] })).toThrow(
    "`edges[0].condition` must be a string",
  )
})
