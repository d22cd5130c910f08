import { expect, test } from "vitest"
import type { Definition, Json } from "../../../api"
import { drawingOfTrial } from "./ran"

const step = (id: string, value = 1) => ({ id, type: "number", data: { value } })
const DRAWN = { language: 2, nodes: [step("a"), step("b"), step("c")] }
const trialOf = (workflow: Json): Definition => ({
  language: 2,
  nodes: [{ id: "a", type: "$kept" }, { id: "$loop:0", type: "for_each" }, step("b")],
  _trial: { step: "b", workflow },
})

test("a trial of a step, or a correction of it, has the whole drawing", () => {
  for (const trial of ["b", "*"]) expect(drawingOfTrial(trialOf(DRAWN), { trial })).toBe(DRAWN)
})

test("without its tag an execution is no trial, whatever its definition says", () => {
  expect(drawingOfTrial(trialOf(DRAWN), {})).toBeUndefined()
  expect(drawingOfTrial(trialOf(DRAWN), { trial: "14 days" })).toBeUndefined()
})

test.each<Json>([
  { language: 2, nodes: [step("a")] },
  { language: 2, nodes: [step("a"), step("b", 2)] },
  { nodes: DRAWN.nodes },
  { nodes: 5 },
  "text",
  null,
])("a drawing of which other steps have run is not believed: %j", (workflow) => {
  expect(drawingOfTrial(trialOf(workflow), { trial: "b" })).toBeUndefined()
})
