import { expect, test } from "vitest"
import { describeOperation, operationOf } from "./operationNames"

test.each([
  ["startExecution", "start execution"],
  ["holdCall", "create change request"],
  ["putGoal", "put SLO"],
])("%s is shown as %s, and a filter accepts both", (id, name) => {
  expect([describeOperation(id), operationOf(name), operationOf(id)]).toEqual([name, id, id])
})
