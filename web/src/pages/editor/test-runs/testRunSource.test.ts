import { expect, test } from "vitest"
import type { Definition, Json } from "../../../api"
import { sourceOfTestRun } from "./testRunSource"

const step = (id: string, value = 1) => ({ id, type: "number", data: { value } })
const WORKFLOW = { language: 2, nodes: [step("a"), step("b"), step("c")] }
const testRunOf = (workflow: Json): Definition => ({
  language: 2,
  nodes: [{ id: "a", type: "$kept" }, { id: "$loop:0", type: "for_each" }, step("b")],
  _trial: { step: "b", workflow },
})

test("a test run of a step, or a rerun of it, has the whole definition", () => {
  for (const trial of ["b", "*"]) expect(sourceOfTestRun(testRunOf(WORKFLOW), { trial })).toBe(WORKFLOW)
})

test("an execution without the tag is not a test run, regardless of its definition", () => {
  expect(sourceOfTestRun(testRunOf(WORKFLOW), {})).toBeUndefined()
  expect(sourceOfTestRun(testRunOf(WORKFLOW), { trial: "14 days" })).toBeUndefined()
})

test.each<Json>([
  { language: 2, nodes: [step("a")] },
  { language: 2, nodes: [step("a"), step("b", 2)] },
  { nodes: WORKFLOW.nodes },
  { nodes: 5 },
  "text",
  null,
])("a source definition that does not match the executed steps is ignored: %j", (workflow) => {
  expect(sourceOfTestRun(testRunOf(workflow), { trial: "b" })).toBeUndefined()
})
