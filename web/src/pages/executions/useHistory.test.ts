import { afterEach, expect, test, vi } from "vitest"
import type { HistoryEvent } from "../../api"

vi.stubGlobal("document", { visibilityState: "visible", addEventListener: () => {} })
vi.stubGlobal("sessionStorage", { getItem: () => null })
const { readHistory } = await import("./useHistory")

afterEach(() => void vi.useRealTimers())

const event = (seq: number) => ({ seq, time: "", type: "step_completed" }) satisfies HistoryEvent

test("events are complete after the node was away, and after a finished execution has changed", async () => {
  vi.useFakeTimers()
  const all = [event(1), event(2), event(3), event(4)]
  let isLive = true
  let isUnreachable = true
  let eventCount = 1
  vi.stubGlobal("fetch", async (path: string) => {
    if (isUnreachable) throw new TypeError("Failed to fetch")
    const after = Number(/after=(\d+)/.exec(path)![1])
    if (path.includes("/history?"))
      return Response.json({ events: all.slice(after, eventCount), next_after: null })
    eventCount = 3
    isLive = false
    return new Response(`data: ${JSON.stringify(event(2))}\n\n`) // The stream omits the third event.
  })
  let notify = () => {}
  let seen: number[] = []
  const stop = new AbortController()
  const reading = readHistory("x", {
    signal: stop.signal,
    isLive: () => isLive,
    onChange: (listener) => ((notify = listener), () => {}),
    onEvents: (events) => (seen = events.map(({ seq }) => seq)),
  })
  await vi.advanceTimersByTimeAsync(1500)
  expect(seen).toEqual([])
  isUnreachable = false
  await vi.advanceTimersByTimeAsync(5000)
  expect(seen).toEqual([1, 2, 3])
  eventCount = 4
  notify()
  await vi.advanceTimersByTimeAsync(1000)
  expect(seen).toEqual([1, 2, 3, 4])
  stop.abort()
  await vi.advanceTimersByTimeAsync(2000)
  await reading
})
