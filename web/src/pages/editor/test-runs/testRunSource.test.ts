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

test("a trial of a step, or a correction of it, has the whole drawing", () => {
  for (const trial of ["b", "*"]) expect(sourceOfTestRun(testRunOf(WORKFLOW), { trial })).toBe(WORKFLOW)
})

test("without its tag an execution is no trial, whatever its definition says", () => {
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
])("a drawing of which other steps have run is not believed: %j", (workflow) => {
  expect(sourceOfTestRun(testRunOf(workflow), { trial: "b" })).toBeUndefined()
})
