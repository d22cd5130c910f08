import { expect, test } from "vitest"
import type { Workflow } from "../api"
import {
  type Labels,
  percent,
  pinOf,
  parseIntervalSeconds,
  expectedVersion,
  versionStatusOf,
  parseReleaseSteps,
} from "./labels"

const known = {
  labels: [
    { name: "live", version: 3 },
    { name: "staging", version: 9 },
  ],
  release: { label: "live", ended_at: null, new: { version: 8 } },
  moves: [
    { label: "staging", from_version: null, to_version: 9 },
    { label: "live", from_version: 4, to_version: 3 },
  ],
} as Labels

test("a version is staged only if it is newer than the live one and was never live", () => {
  const statuses = [2, 3, 4, 6, 8, 9].map((version) =>
    versionStatusOf(known, { version, turned_back: version === 6 } as Workflow),
  )
  expect(statuses).toEqual([undefined, "live", undefined, "rolled back", "being released", "staged"])
})

test("a label is seen at the new version of its release", () => {
  expect(["live", "staging", "other"].map((label) => expectedVersion(known, label))).toEqual([8, 9, 0])
})

test("live is not sent as a version, and a number is sent as one", () => {
  expect(["", "live", "8", "v8"].map(pinOf)).toEqual([undefined, undefined, 8, "v8"])
})

test("steps grow, and end at all starts", () => {
  expect(parseReleaseSteps("0.5%, 25 %")).toEqual([0.5, 25, 100])
  expect(parseReleaseSteps("100")).toEqual([100])
  for (const text of ["25, 5", "5 5", "0", "101", "half"])
    expect(() => parseReleaseSteps(text)).toThrow("increasing percentages")
})

test("an interval has its unit", () => {
  expect(["90s", "15 min", "1h 30m"].map(parseIntervalSeconds)).toEqual([90, 900, 5400])
  for (const text of ["15", "0s", "5ms", "-5m", "1,5h"])
    expect(() => parseIntervalSeconds(text)).toThrow("unit")
})

test("few are not rounded to none", () => {
  expect([0, 0.01, 16.11, 99.99].map((one) => parseFloat(percent(one)))).toEqual([0, 0.01, 16.1, 99.99])
})
