import { expect, test } from "vitest"
import { type CompletionScope, LANGUAGE_1_BUILTINS, completionsFor } from "./completion"

const functions = [
  { name: "upper", arguments: "text", gives: "text in capitals" },
  { name: "map", arguments: "array, f", gives: "each element through a function" },
  { name: "now", arguments: "", gives: "this moment" },
]
const input = { customer: { "first name": "Ann", age: 30 }, rows: [{ price: 2 }], total: 5 }
const scope: CompletionScope = {
  level: 2,
  names: { input, inputs: undefined, node: { order: { id: 7 } }, secrets: undefined },
  keys: { node: ["order", "not-run"], inputs: ["who"], secrets: ["TOKEN"] },
  functions,
  methods: functions.slice(0, 2),
}

const completed = (text: string, by = scope) =>
  completionsFor(text, by).map(({ from, insert }) => text.slice(0, from) + insert)

test("fields are completed at any depth, each with a glimpse of its value", () => {
  expect(completionsFor("1 + input.customer.", scope).map(({ label, detail }) => [label, detail])).toEqual([
    ["first name", '"Ann"'],
    ["age", "30"],
  ])
  expect(completed('input["rows"][-1]?.p')).toEqual(['input["rows"][-1]?.price'])
  expect(completed("customer.a")).toEqual(["customer.age"])
})

test("a name that needs brackets takes the place of the dot", () => {
  expect(completed("input.customer.fi")).toEqual(['input.customer["first name"]'])
  expect(completed("input.customer['fi")).toEqual(["input.customer['first name']"])
})

test("steps, inputs and secrets are offered without a value", () => {
  expect(completed("node.")).toEqual(["node.order", 'node["not-run"]'])
  expect(completed("inputs.")).toEqual(["inputs.who"])
  expect(completed("secrets.t")).toEqual(["secrets.TOKEN"])
})

test("functions are offered alone and after a value", () => {
  expect(completed("up")).toEqual(["upper("])
  expect(completed("no")).toEqual(["node", "now()"])
  expect(completed("input.total.u")).toEqual(["input.total.upper()"])
  expect(completed("rows.m")).toEqual(["rows.map("])
})

test("the parameter of a function is an element", () => {
  expect(completed("rows.map(r => r.p")).toEqual(["rows.map(r => r.price"])
  expect(completed("map(input.rows, (r, i) => r.p")).toHaveLength(1)
  expect(completed("rows.reduce((sum, r) => sum + r.p")).toHaveLength(1)
  expect(completed("rows.filter(r => r.price > 1).first().p")).toHaveLength(1)
})

test("nothing is offered in a string, in a number, or after a value", () => {
  for (const text of ['"inp', "1.5", "input in", "input ", "1 + ", "input.constructor.na", ")).x"])
    expect(completed(text), text).toEqual([])
})

test("level 1 is offered what it has", () => {
  const first = { ...scope, level: 1, ...LANGUAGE_1_BUILTINS }
  expect(completed("node.not-", first)).toEqual(["node.not-run"])
  expect(completed("input.total.toU", first)).toEqual(["input.total.toUpperCase()"])
  expect(completed("upp", first)).toEqual([])
})
