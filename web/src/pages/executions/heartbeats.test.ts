import { expect, test } from "vitest"
import type { Step } from "../../api"
import { describeHeartbeat, heartbeatsOf } from "./heartbeats"

const at = "2027-01-06T06:00:00.000Z"
const steps = [
  { id: "copy", path: [0] },
  { id: "copy", path: [1], heartbeat: { at, details: 10 } },
  { id: "copy", path: [2], heartbeat: { at, details: 0 } },
  { id: "other", path: [], heartbeat: { at, details: 30 } },
] as Step[]

test("a step shows the heartbeats of all its iterations, or of the selected one", () => {
  expect(heartbeatsOf(steps, "copy").map(({ details }) => details)).toEqual([10, 0])
  expect(heartbeatsOf(steps, "copy", [2]).map(({ details }) => details)).toEqual([0])
  expect(heartbeatsOf(undefined, "copy")).toEqual([])
})

test("a heartbeat's summary has its details, shortened to one line", () => {
  expect(describeHeartbeat({ at, details: { done: 0 } })).toMatch(/: \{"done":0\}$/)
  expect(describeHeartbeat({ at, details: null })).not.toContain("null")
  expect(describeHeartbeat({ at, details: "x".repeat(500) })).toMatch(/^.{80,120}…$/)
})
