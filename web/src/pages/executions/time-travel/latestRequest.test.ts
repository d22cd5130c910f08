import { afterEach, beforeEach, expect, test, vi } from "vitest"
import type { RequestOutcome } from "./latestRequest"

vi.stubGlobal("sessionStorage", { getItem: () => null })
const { Problem } = await import("../../../api")
const { LatestRequestRunner } = await import("./latestRequest")

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

function createRunner(refusals: number[] = []) {
  const requested: number[] = []
  const outcomes: RequestOutcome<number>[] = []
  const latest = new LatestRequestRunner<number>((outcome) => outcomes.push(outcome))
  const want = (seq: number) =>
    latest.want(async () => {
      requested.push(seq)
      await new Promise((go) => setTimeout(go, 100))
      if (refusals.length) throw new Problem(refusals.shift()!, "refused", "no")
      return seq
    })
  return { latest, want, asked: requested, outcomes }
}

test("of the questions that come while one is under way only the last is asked", async () => {
  const { want, asked: requested, outcomes } = createRunner()
  for (const seq of [9, 8, 7, 6]) want(seq)
  expect(requested).toEqual([9])
  await vi.runAllTimersAsync()
  expect(outcomes.map(({ answer }) => answer)).toEqual([9, 6])
})

test("a busy node is asked again after a pause, for what is wanted by then", async () => {
  const { want, asked: requested, outcomes } = createRunner([429, 429])
  want(9)
  await vi.advanceTimersByTimeAsync(500)
  want(8)
  expect(requested).toEqual([9, 9])
  await vi.runAllTimersAsync()
  expect(outcomes.map(({ answer, isPassing }) => answer ?? isPassing)).toEqual([true, true, 8])
})

test("a node that stays busy is left alone in the end, and a refusal is not asked for twice", async () => {
  const busy = createRunner(Array(100).fill(429))
  const refusing = createRunner([409])
  busy.want(1)
  refusing.want(1)
  await vi.runAllTimersAsync()
  expect([busy.asked.length, refusing.asked.length]).toEqual([12, 1])
  expect(busy.outcomes.at(-1)!.isPassing).toBe(false)
})

test("a page that is left asks and hears nothing more", async () => {
  const { latest, want, asked: requested, outcomes } = createRunner()
  want(9)
  want(8)
  latest.close()
  await vi.runAllTimersAsync()
  expect([requested, outcomes]).toEqual([[9], []])
})
