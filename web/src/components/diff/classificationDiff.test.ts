import { expect, test } from "vitest"
import type { Definition } from "../../api"
import { diffClassification } from "./classificationDiff"

const count = { id: "count", class: "none", data: { expression: "length(input)" } }
const first: Definition = {
  language: 2,
  inputs: { iban: { class: ["payment", "personal"] } },
  nodes: [count],
}
const describeChanges = (next: Definition) =>
  diffClassification(first, { ...first, ...next }).map(({ what, after }) => `${what}: ${after}`)

test("a new step that lets go comes first", () => {
  expect(describeChanges({ inputs: {}, nodes: [count, { id: "all", class: "none" }] })).toEqual([
    "class of step all: none",
    "class of input iban: ",
  ])
})

test("a change to what a step declassifies is reported, but the order of classes is not", () => {
  expect(describeChanges({ nodes: [{ ...count, data: { expression: "input" } }] })).toEqual([
    "class of step count: none",
  ])
  expect(describeChanges({ edges: [{ source: "pay", target: "count" }] })).toEqual([
    "class of step count: none",
  ])
  expect(describeChanges({ inputs: { iban: { class: ["personal", "payment"] } } })).toEqual([])
})

test("switching to language version 1 removes all classifications", () => {
  expect(describeChanges({ language: 1 })).toHaveLength(2)
})
