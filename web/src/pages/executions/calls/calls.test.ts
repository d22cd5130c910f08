import { expect, test } from "vitest"
import type { HistoryEvent } from "../../../api"
import { replay } from "../replay"
import { BOXES_MAX, boxesOf, visibleBoxes } from "./callGraph"
import { callsSoFar, withCalls } from "./callStates"
import { type FunctionCall, refreshCalls } from "./useCalls"

const time = (seconds: number) => new Date(seconds * 1000).toISOString()

/** Return a completed call. Calls end in the order of their numbers. */
const call = (number: number, step: string, after: number | null, more = {}): FunctionCall => ({
  number,
  step,
  location: `${step}.py:1`,
  status: "completed",
  started_at: time(number),
  finished_at: time(number + 1),
  after_event: (after ?? -1) + 1,
  after_call: after,
  end_event: number + 1,
  ...more,
})
const many = (count: number, make: (number: number) => FunctionCall) =>
  Array.from({ length: count }, (_, number) => make(number))
const chain = (count: number) => many(count, (number) => call(number, "a", number ? number - 1 : null))
const shape = (calls: FunctionCall[]) =>
  boxesOf(calls).map(({ id, calls, sources }) => [id, calls.length, [...sources].sort().join()])

test("the call after a gather follows every gathered call, but no cancelled one", () => {
  const cancelled = call(1, "timer", null, { status: "cancelled" })
  const calls = [call(0, "a", null), cancelled, call(2, "b", null), call(3, "c", 2)]
  expect(shape(calls).at(-1)).toEqual(["call-3", 1, "call-0,call-2"])
})

test("a hundred parallel tasks get one box for each of their calls", () => {
  const calls = many(200, (number) =>
    number < 100 ? call(number, "a", null) : call(number, "b", number - 100),
  )
  expect(shape([...calls, call(200, "c", 199)])).toEqual([
    ["call-0", 100, ""],
    ["call-100", 100, "call-0"],
    ["call-200", 1, "call-100"],
  ])
})

test("a long history shows its latest calls, or the page of the selected call", () => {
  const boxes = boxesOf(chain(10_000))
  const first = (chosen?: number) => visibleBoxes(boxes, chosen)[0].calls[0].number
  expect(visibleBoxes(boxes, undefined)).toHaveLength(BOXES_MAX)
  expect([first(), first(9999), first(BOXES_MAX + 1)]).toEqual([
    10_000 - BOXES_MAX,
    10_000 - BOXES_MAX,
    BOXES_MAX,
  ])
})

test("a refresh fetches only the pages with open or new calls", async () => {
  const calls = chain(50).with(3, call(3, "a", 2, { status: "open" }))
  const fetched: number[] = []
  const fetchPage = async (first: number) => {
    fetched.push(first)
    return { calls: calls.slice(first, first + 10), next_after: first + 10 < calls.length ? first + 9 : null }
  }
  const known = await refreshCalls(calls.slice(0, 45), fetchPage)
  expect([fetched, known]).toEqual([[3, 45], calls])
  expect(await refreshCalls(known, fetchPage)).toBe(known)
  calls[3] = call(3, "a", 2)
  expect((await refreshCalls(known, fetchPage))[3].status).toBe("completed")
})

test("inherited and cancelled calls get the states that the history lacks", () => {
  const calls = [call(0, "a", null), call(1, "timer", 0, { status: "cancelled" }), call(2, "b", 1)]
  const states = replay([
    { seq: 1, time: time(1), type: "step_waiting", step: "timer", path: [1] } as HistoryEvent,
  ])
  const made = callsSoFar(calls, states)
  const at = (ms?: number) =>
    [...withCalls(states, made, ms).values()].map((one) => [one.id, one.status, one.spans[0].to])
  expect(at()).toEqual([
    ["timer", "cancelled", 2000],
    ["a", "completed", 1000],
  ])
  expect(at(1500)[0]).toEqual(["timer", "waiting", null])
})
