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
  return { latest, want, requested, outcomes }
}

test("only the last of the requests that arrive during a running one is sent", async () => {
  const { want, requested, outcomes } = createRunner()
  for (const seq of [9, 8, 7, 6]) want(seq)
  expect(requested).toEqual([9])
  await vi.runAllTimersAsync()
  expect(outcomes.map(({ response }) => response)).toEqual([9, 6])
})

test("a busy node gets the latest request after a pause", async () => {
  const { want, requested, outcomes } = createRunner([429, 429])
  want(9)
  await vi.advanceTimersByTimeAsync(500)
  want(8)
  expect(requested).toEqual([9, 9])
  await vi.runAllTimersAsync()
  expect(outcomes.map(({ response, isPassing }) => response ?? isPassing)).toEqual([true, true, 8])
})

test("retries stop if the node stays busy, and a rejected request is not retried", async () => {
  const busy = createRunner(Array(100).fill(429))
  const refusing = createRunner([409])
  busy.want(1)
  refusing.want(1)
  await vi.runAllTimersAsync()
  expect([busy.requested.length, refusing.requested.length]).toEqual([12, 1])
  expect(busy.outcomes.at(-1)!.isPassing).toBe(false)
})

test("a closed page sends no requests and receives no responses", async () => {
  const { latest, want, requested, outcomes } = createRunner()
  want(9)
  want(8)
  latest.close()
  await vi.runAllTimersAsync()
  expect([requested, outcomes]).toEqual([[9], []])
})
