import { afterEach, beforeEach, expect, test, vi } from "vitest"
import type { Outcome } from "./latest"

vi.stubGlobal("sessionStorage", { getItem: () => null })
const { Problem } = await import("../../../api")
const { Latest } = await import("./latest")

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

function asking(refusals: number[] = []) {
  const asked: number[] = []
  const outcomes: Outcome<number>[] = []
  const latest = new Latest<number>((outcome) => outcomes.push(outcome))
  const want = (seq: number) =>
    latest.want(async () => {
      asked.push(seq)
      await new Promise((go) => setTimeout(go, 100))
      if (refusals.length) throw new Problem(refusals.shift()!, "refused", "no")
      return seq
    })
  return { latest, want, asked, outcomes }
}

test("of the questions that come while one is under way only the last is asked", async () => {
  const { want, asked, outcomes } = asking()
  for (const seq of [9, 8, 7, 6]) want(seq)
  expect(asked).toEqual([9])
  await vi.runAllTimersAsync()
  expect(outcomes.map(({ answer }) => answer)).toEqual([9, 6])
})

test("a busy node is asked again after a pause, for what is wanted by then", async () => {
  const { want, asked, outcomes } = asking([429, 429])
  want(9)
  await vi.advanceTimersByTimeAsync(500)
  want(8)
  expect(asked).toEqual([9, 9])
  await vi.runAllTimersAsync()
  expect(outcomes.map(({ answer, isPassing }) => answer ?? isPassing)).toEqual([true, true, 8])
})

test("a node that stays busy is left alone in the end, and a refusal is not asked for twice", async () => {
  const busy = asking(Array(100).fill(429))
  const refusing = asking([409])
  busy.want(1)
  refusing.want(1)
  await vi.runAllTimersAsync()
  expect([busy.asked.length, refusing.asked.length]).toEqual([12, 1])
  expect(busy.outcomes.at(-1)!.isPassing).toBe(false)
})

test("a page that is left asks and hears nothing more", async () => {
  const { latest, want, asked, outcomes } = asking()
  want(9)
  want(8)
  latest.close()
  await vi.runAllTimersAsync()
  expect([asked, outcomes]).toEqual([[9], []])
})
