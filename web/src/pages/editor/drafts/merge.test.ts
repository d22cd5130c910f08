import { expect, test } from "vitest"
import type { Definition, WorkflowNode } from "../../../api"
import { areEquivalent, mergeDefinitions, renamesForMerge, findSavedSnapshot, type MergeSide } from "./merge"

const step = (id: string, x = 0, data = {}): WorkflowNode => ({
  id,
  type: "log",
  data,
  position: { x, y: 0 },
})
const edge = (way: string) => ({ source: way[0], target: way[1] })
const BASE: Definition = {
  inputs: { n: { type: "number" } },
  nodes: [step("a", 0, { x: 1, y: 1 }), step("b", 300), step("c", 600)],
  edges: [edge("ab"), edge("bc")],
}

type CompleteDefinition = Definition & { nodes: WorkflowNode[]; edges: ReturnType<typeof edge>[] }
type Edit = (definition: CompleteDefinition) => unknown

function edited(edit: Edit): Definition {
  const copy = structuredClone(BASE) as CompleteDefinition
  edit(copy)
  return copy
}

function mergeEdits(mine: Edit, theirs: Edit, side?: MergeSide) {
  const sides = [BASE, edited(mine), edited(theirs)] as const
  const { conflicts } = mergeDefinitions(...sides)
  const chosen = Object.fromEntries(side ? conflicts.map(({ key }) => [key, side]) : [])
  const definition = mergeDefinitions(...sides, chosen).definition as CompleteDefinition
  return {
    ...definition,
    ids: definition.nodes.map(({ id }) => id).join(""),
    ways: definition.edges.map(({ source, target }) => source + target).join(" "),
    conflicts: conflicts.map(({ step, field }) => `${step} ${field}`.trim()),
  }
}

const add =
  (id: string, data = {}): Edit =>
  ({ nodes, edges }) => [nodes.push(step(id, 900, data)), edges.push(edge(`c${id}`))]
const removeB: Edit = (all) => Object.assign(all, { nodes: all.nodes.toSpliced(1, 1), edges: [] })

test("new steps of both stay, with their edges, and not on top of each other", () => {
  const found = mergeEdits(add("m"), add("t"))
  expect(found).toMatchObject({ ids: "abctm", ways: "ab bc ct cm", conflicts: [] })
  expect(found.nodes[4].position!.y - found.nodes[3].position!.y).toBeGreaterThan(52)
})

test("different fields of one step, and different inputs, are merged", () => {
  const found = mergeEdits(
    ({ nodes, inputs }) => [(nodes[0].data!.x = 2), (inputs!.mine = {})],
    (all) => [delete all.nodes[0].data!.y, (all.inputs!.n.required = true), (all.name = "N")],
  )
  expect(found.nodes[0].data).toEqual({ x: 2 })
  expect(found).toMatchObject({ name: "N", inputs: { n: { required: true }, mine: {} }, conflicts: [] })
})

test("where both have changed one field, the chosen value is taken and the rest merged", () => {
  const mine: Edit = ({ nodes }) => Object.assign(nodes[0].data!, { x: "mine", y: 5 })
  const theirs: Edit = ({ nodes }) => (nodes[0].data!.x = "theirs")
  expect(mergeEdits(mine, theirs).conflicts).toEqual(["a data.x"])
  for (const side of ["mine", "theirs"] as const)
    expect(mergeEdits(mine, theirs, side).nodes[0].data).toEqual({ x: side, y: 5 })
})

test("a move touches nothing", () => {
  const move =
    (x: number): Edit =>
    ({ nodes }) =>
      (nodes[1].position = { x, y: x })
  expect(mergeEdits(move(1), move(2))).toMatchObject({
    nodes: [{}, { position: { x: 1, y: 1 } }, {}],
    conflicts: [],
  })
  expect(mergeEdits(() => {}, move(2)).nodes[1].position).toEqual({ x: 2, y: 2 })
  expect(mergeEdits(move(1), removeB)).toMatchObject({ ids: "ac", ways: "", conflicts: [] })
})

test.each<[string, Edit, string]>([
  ["changed", ({ nodes }) => (nodes[1].data = { z: 1 }), "ab bc"],
  ["drawn an edge from", ({ nodes, edges }) => [nodes.push(step("n")), edges.push(edge("bn"))], "ab bc bn"],
])("a removed step that the other has %s goes or stays with its edges, as is chosen", (_, other, ways) => {
  expect(mergeEdits(removeB, other, "theirs")).toMatchObject({ ways, conflicts: ["b"] })
  expect(mergeEdits(other, removeB, "mine").ways.split(" ").sort()).toEqual(ways.split(" "))
  expect(mergeEdits(removeB, other, "mine")).toMatchObject({
    ids: expect.not.stringContaining("b"),
    ways: "",
  })
})

test("a removed edge stays removed, and the order of edges is that of who has changed it", () => {
  expect(mergeEdits(add("m"), ({ edges }) => edges.shift()).ways).toBe("bc cm")
  expect(mergeEdits(({ edges }) => edges.reverse(), add("t")).ways).toBe("bc ab ct")
  expect(mergeEdits(({ edges }) => edges.push(edge("ab")), add("t")).ways).toBe("ab bc ct ab")
})

test("of two new steps with one id mine gets a free one, unless they are the same", () => {
  const theirs = edited((all) => [add("n", { v: 1 })(all), all.nodes.push(step("n_2"))])
  expect(renamesForMerge(BASE, edited(add("n", { v: 2 })), theirs)).toEqual({ n: "n_3" })
  expect(renamesForMerge(BASE, edited(add("n", { v: 1 })), theirs)).toEqual({})
  const elsewhere = edited(({ nodes }) => nodes.push(step("n", 900, { v: 1 })))
  expect(renamesForMerge(BASE, elsewhere, theirs)).toEqual({ n: "n_3" })
})

test("notes of both stay, and a pinned value is one value", () => {
  const with_ =
    (text: string): Edit =>
    (all) =>
      Object.assign(all, {
        _notes: [{ id: "note", text }],
        _samples: { results: { a: { [text]: 1 }, [text]: 1 } },
      })
  expect(mergeEdits(with_("m"), with_("t"))).toMatchObject({
    _notes: [
      { id: "note", text: "t" },
      { id: "note_2", text: "m" },
    ],
    _samples: { results: { m: 1, t: 1 } },
    conflicts: ["_samples.results.a"],
  })
})

const withPins = (results: Record<string, number>, from = BASE): Definition =>
  Object.keys(results).length ? { ...from, _samples: { results } } : from

test("an unpinned result stays unpinned, and removing the last pin leaves no empty field", () => {
  const pinsOf = (...[base, mine, theirs]: Record<string, number>[]) =>
    mergeDefinitions(withPins(base), withPins(mine), withPins(theirs)).definition._samples
  expect(pinsOf({ a: 1 }, { a: 1, b: 2 }, {})).toEqual({ results: { b: 2 } })
  expect(pinsOf({ a: 1, b: 2 }, { a: 1 }, { b: 2 })).toBeUndefined()
  const noted = (...ids: string[]) => ({ _notes: ids.map((id) => ({ id, text: id })) })
  expect(mergeDefinitions(noted("a", "b"), noted("a"), noted("b")).definition).not.toHaveProperty("_notes")
})

test("a pinned result goes with its step, or stays with it", () => {
  const [base, removed] = [withPins({ b: 1 }), edited(removeB)]
  expect(mergeDefinitions(base, withPins({ b: 2 }), removed)).toEqual(mergeDefinitions(BASE, BASE, removed))
  const changed = withPins(
    { b: 1 },
    edited(({ nodes }) => (nodes[1].data = { z: 1 })),
  )
  expect(mergeDefinitions(base, changed, removed).definition._samples).toEqual({ results: { b: 1 } })
})

test("a version without pins gets the pins of the first history entry that had its steps", () => {
  const later = edited(add("m"))
  const snapshots = [withPins({ a: 1 }), withPins({ a: 1, b: 2 }), withPins({ a: 1 }, later), later]
  expect(findSavedSnapshot(BASE, snapshots)).toBe(snapshots[0])
  expect(findSavedSnapshot(later, snapshots)).toBe(snapshots[3])
  expect(findSavedSnapshot(edited(add("t")), snapshots)).toBeUndefined()
})

test("the order that one side has given to the inputs stays, whatever the other has changed", () => {
  const [a, b] = [{ type: "number" }, { type: "string" }]
  const [base, reordered, titled] = [
    { a, b },
    { b, a },
    { a: { ...a, title: "A" }, b },
  ].map((inputs) => ({ inputs }))
  for (const sides of [
    [reordered, titled],
    [titled, reordered],
    [base, reordered],
  ]) {
    const { definition, conflicts } = mergeDefinitions(base, sides[0], sides[1])
    expect(Object.keys(definition.inputs!)).toEqual(["b", "a"])
    expect(definition.inputs!.a.title).toBe(sides.includes(titled) ? "A" : undefined)
    expect(conflicts).toEqual([])
  }
})

const wired = (ways: string): Definition => ({
  nodes: [..."abcxyst"].map((id) => step(id)),
  edges: ways.split(" ").map(edge),
})
const operandsOf = ({ edges }: Definition) =>
  [..."st"].map((id) => edges!.flatMap(({ source, target }) => (target === id ? source : [])).join(""))

test.each([
  ["one replaces the first", "xs bs at bt", "as bs at bt", ["xb", "ab"]],
  ["each replaces one", "xs bs at bt", "as ys at bt", ["xy", "ab"]],
  ["each swaps those of another step", "bs as at bt", "as bs bt at", ["ba", "ba"]],
  ["one replaces, and one swaps elsewhere", "xs bs at bt", "as bs bt at", ["xb", "ba"]],
])("operands retain their order where %s", (_, one, other, operands) => {
  for (const [mine, theirs] of [
    [one, other],
    [other, one],
  ]) {
    const { definition, conflicts } = mergeDefinitions(wired("as bs at bt"), wired(mine), wired(theirs))
    expect([operandsOf(definition), conflicts]).toEqual([operands, []])
  }
})

test.each([
  ["both replace the same", "xs bs cs", "ys bs cs"],
  ["both change their order", "bs as cs", "as cs bs"],
  ["one changes their order, and one replaces", "bs as cs", "xs bs cs"],
])("operands are chosen where %s", (_, mine, theirs) => {
  const sides = [wired("as bs cs"), wired(mine), wired(theirs)] as const
  const { definition, conflicts } = mergeDefinitions(...sides)
  expect(conflicts).toMatchObject([{ step: "s", field: "inputs" }])
  expect(definition).toEqual(wired(mine))
  expect(mergeDefinitions(...sides, { [conflicts[0].key]: "theirs" }).definition).toEqual(wired(theirs))
})

test.each([
  [{ output_type: "csv" }, false],
  [{ output_type: "XML" }, false],
  [{ output_type: "CSV", columns: ["a"] }, true],
  [{ output_type: "JSON" }, true],
])("keys in another order are another version only where they are laid out: %j", (data, isOne) => {
  const writing = (row: object): Definition => ({
    language: 2,
    nodes: [step("rows", 0, { value: [row] }), { ...step("file", 0, data), type: "format" }],
  })
  expect(areEquivalent(writing({ a: 1, b: 2 }), writing({ b: 2, a: 1 }))).toBe(isOne)
})
