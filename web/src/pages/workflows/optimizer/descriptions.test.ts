import { expect, test } from "vitest"
import type { ExperimentPlan, OptimizerState } from "./types"
import {
  nameSuggestions,
  approximateDuration,
  describeTrackRecord,
  describePlanDuration,
  explainNoSuggestions,
} from "./descriptions"

test("an estimate has one unit, and is never nothing", () => {
  expect([0, 90, 2700, 7000, 100_000, 1_209_600].map(approximateDuration)).toEqual([
    "1 second",
    "90 seconds",
    "45 minutes",
    "117 minutes",
    "28 hours",
    "14 days",
  ])
})

test("a duration estimate includes its rate, and is omitted without one", () => {
  const describePlan = (takes_s: number | null, executions_a_day: number) =>
    describePlanDuration({ takes_s, executions_a_day } as ExperimentPlan)
  expect(describePlan(10_800, 1200.4)).toBe("The test takes at least 3 hours, at 1,200 executions a day.")
  expect(describePlan(9e6, 0.3)).toBe("The test takes at least 104 days, at less than one execution a day.")
  expect(describePlan(null, 0)).toMatch(/^The duration is unknown/)
})

test("suggestions are named by their numbers", () => {
  expect([[3], [1, 2, 4]].map(nameSuggestions)).toEqual(["suggestion 3", "suggestions 1, 2 and 4"])
})

test("a category that was never tested has no success rate", () => {
  const kind = { kind: "cache", tried: 0, kept: 0, is_hidden: false }
  expect([undefined, kind, { ...kind, tried: 3, kept: 2 }].map(describeTrackRecord)).toEqual([
    "no recent tests",
    "no recent tests",
    "2 of 3 tests succeeded",
  ])
})

test("too few executions are not taken for a sound workflow", () => {
  const problems: string[] = []
  const of = { version: 2, looked_at: "2026-01-01T00:00:00Z", executions_min: 20, problems } as OptimizerState
  expect(explainNoSuggestions({ ...of, executions: 19 })[1]).toContain(
    "19 executions in the last 14 days. The analysis needs at least 20",
  )
  expect(explainNoSuggestions({ ...of, executions: 20 })[0]).toBe("No suggestions")
  expect(explainNoSuggestions({ ...of, executions: 20, problems: ["cut short"] })[0]).toBe(
    "The analysis is incomplete",
  )
  expect(explainNoSuggestions({ ...of, executions: 20, is_stale: true })[1]).toContain("not included yet")
  expect(explainNoSuggestions({ ...of, executions: 0, looked_at: null })[1]).toContain(
    "has not been analyzed",
  )
})
