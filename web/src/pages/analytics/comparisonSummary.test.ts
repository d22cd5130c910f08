import { expect, test } from "vitest"
import { causesOf, headlineOf, isCausedByMixOnly } from "./comparisonSummary"
import type { ComparisonResponse, Difference } from "./types"

const differs = (a: number, b: number, verdict: Difference["verdict"] = "higher") =>
  ({ a, b, difference: b - a, verdict, text: "no significant difference" }) as Difference
const SAME = differs(1, 1.01, "no_difference")
const STEP = { attempts_a: 50, attempts_b: 50, time_per_attempt_s: SAME, attempts_per_execution: SAME }

const compared = (more: object) =>
  ({
    workflow: "order",
    a: { version: 3 },
    b: { version: 4 },
    mean_s: differs(2, 5),
    steps: [],
    split: { slower: differs(0, 3), mix: SAME, other_steps_s: 0, outside_steps_s: 0 },
    ...more,
  }) as unknown as ComparisonResponse

test("the headline reports a slowdown only if it is significant", () => {
  expect(headlineOf(compared({}))).toBe("Version 4 of order is slower: mean duration 5 s vs. 2 s (+150 %).")
  expect(headlineOf(compared({ mean_s: SAME, b: { version: 3 } }))).toBe(
    "order: no significant difference in mean duration (1.01 s vs. 1 s).",
  )
})

test("causes are the steps with a significant and relevant change, largest first", () => {
  const steps = [
    { ...STEP, step: "tiny", time_per_attempt_s: differs(0.01, 0.02), slower_s: 0.01, mix_s: 0 },
    { ...STEP, step: "noisy", slower_s: 0.5, mix_s: 0 },
    { ...STEP, step: "mail", attempts_a: 0, slower_s: 0, mix_s: 0 },
    { ...STEP, step: "pay", time_per_attempt_s: differs(1, 3), slower_s: 2, mix_s: 0 },
  ]
  const split = { slower: SAME, mix: SAME, other_steps_s: 0.49, outside_steps_s: 0 }
  expect(causesOf(compared({ steps, split }))).toEqual([
    { seconds: 2, text: "pay: an attempt takes 3 s vs. 1 s" },
    { seconds: 0.49, text: "mail was added" },
  ])
})

test("a step that a slower one beside it has overtaken is taken off", () => {
  const steps = [
    { ...STEP, step: "pay", time_per_attempt_s: differs(1, 5), slower_s: 2, mix_s: 3 },
    { ...STEP, step: "stock", slower_s: 0, mix_s: -2 },
  ]
  expect(causesOf(compared({ steps }))).toEqual([
    { seconds: 5, text: "pay: an attempt takes 5 s vs. 1 s" },
    { seconds: -2, text: "stock: less time on the critical path" },
  ])
})

test("more big orders are no slower version", () => {
  expect(isCausedByMixOnly(compared({ split: { slower: SAME, mix: differs(0, 2.9) } }))).toBe(true)
  expect(isCausedByMixOnly(compared({}))).toBe(false)
})
