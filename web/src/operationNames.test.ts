import { expect, test } from "vitest"
import { describeOperation, renamedOperationsWith } from "./operationNames"

test.each([
  ["startExecution", "start execution"],
  ["holdCall", "create change request"],
  ["putGoal", "put SLO"],
])("%s is shown as %s", (id, name) => {
  expect(describeOperation(id)).toBe(name)
})

test("a renamed operation is found by part of its displayed name", () => {
  expect(renamedOperationsWith("slo")).toEqual(["deleteGoal", "putGoal"])
})
