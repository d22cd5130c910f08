import { expect, test } from "vitest"
import type { HistoryEvent, Json } from "../../api"
import { describeIterations, summarizeByStep, criticalPath, replay, withReportedStatus } from "./replay"

const START = Date.parse("2026-01-01T00:00:00Z")
let seq = 0
const event = (
  at_ms: number,
  type: string,
  step?: string,
  detail: Record<string, Json> = {},
  path?: number[],
): HistoryEvent => ({
  seq: ++seq,
  time: new Date(START + at_ms).toISOString(),
  type,
  step,
  path,
  attempt: 1,
  detail,
})
const buildHistory = (...events: (() => HistoryEvent)[]) => {
  seq = 0
  return events.map((make) => make())
}

const chain = () =>
  buildHistory(
    () => event(0, "step_scheduled", "a", { steps: ["a"] }),
    () => event(10, "step_started", "a"),
    () => event(30, "step_completed", "a", { duration_us: 20_000 }),
    () => event(30, "step_scheduled", "b", { steps: ["b"] }),
    () => event(40, "step_waiting", "b", { waits_for: "signal go" }),
    () => event(90, "step_started", "b"),
    () => event(95, "step_completed", "b", { duration_us: 5000 }),
    () => event(95, "execution_completed"),
  )

test("all of a step's time counts as queued, waiting or running", () => {
  const b = replay(chain()).get("b")!
  expect(b.spans.map(({ kind, from, to }) => [kind, from - START, to! - START])).toEqual([
    ["queue", 30, 40],
    ["wait", 40, 90],
    ["run", 90, 95],
  ])
})

test("the slider shows the state after any event", () => {
  const at = (upTo: number) => summarizeByStep(replay(chain(), upTo)).get("b")?.status
  expect([at(3), at(4), at(5), at(7)]).toEqual([undefined, "queued", "waiting", "completed"])
})

test("an approval lists its approvers, including early ones, and resets on a retry", () => {
  const agrees = (by: string, missing: number) => () =>
    event(2, "decision_counted", "boss", { by, approved: true, missing })
  const scheduled = () => event(0, "step_scheduled", "boss", { steps: ["boss"] })
  const events = buildHistory(
    scheduled,
    agrees("local:ann", 2),
    () => event(2, "step_waiting", "boss", { waits_for: "signal approval:boss" }),
    agrees("jwt:bob", 1),
    scheduled,
  )
  const agreed = (upTo: number) => replay(events, upTo).get("boss")!.agreed
  expect([agreed(1), agreed(4), agreed(5)]).toEqual([[], ["local:ann", "jwt:bob"], []])
})

test("an attempt that failed is red, and the time before the next one is a wait of its own", () => {
  const events = buildHistory(
    () => event(0, "step_scheduled", "a", { steps: ["a"] }),
    () =>
      event(20, "attempt_failed", "a", {
        code: "timeout",
        message: "too slow",
        retry_at: (START + 120) / 1000,
      }),
    () => event(150, "step_failed", "a", { code: "timeout", message: "too slow" }),
    () => event(150, "execution_failed"),
  )
  const a = replay(events).get("a")!
  expect(a.spans.map(({ kind, failed, to }) => [kind, !!failed, to! - START])).toEqual([
    ["run", true, 20],
    ["retry", false, 120],
    ["run", true, 150],
  ])
  expect(a.failures).toHaveLength(2)
  expect(a.status).toBe("failed")
})

test("bodies of a loop are one step of the graph, and what is wrong in one of them shows", () => {
  const events = buildHistory(
    () => event(0, "step_completed", "x", {}, [0]),
    () => event(1, "step_failed", "x", { code: "e", message: "m" }, [1]),
    () => event(2, "step_completed", "x", {}, [2]),
  )
  const summary = summarizeByStep(replay(events)).get("x")!
  expect([summary.status, describeIterations(summary)]).toEqual(["failed", "2 done, 1 failed"])
})

test("the present overrides the history: only the leader knows what runs", () => {
  const events = chain().slice(0, 4)
  const step = {
    id: "b",
    type: "http",
    status: "running",
    path: [],
    attempt: 1,
    started_at: null,
    finished_at: null,
    error: null,
    waits_for: null,
  } as const
  const b = withReportedStatus(replay(events), [{ ...step, path: [] }]).get("b")!
  expect([b.status, b.spans[0].kind]).toEqual(["running", "run"])
})

test("the body of a loop that is summed up runs until all items are done", () => {
  const progress = (done: number) => () =>
    event(done, "loop_progress", "each", { steps: ["x", "y"], items: 3000, done })
  const events = buildHistory(progress(0), progress(3000))
  expect(summarizeByStep(replay(events, 1)).get("x")!.status).toBe("running")
  expect(summarizeByStep(replay(events)).get("y")!.status).toBe("completed")
})

test("the critical path follows the inputs that came last", () => {
  const events = buildHistory(
    () => event(0, "step_started", "a"),
    () => event(10, "step_completed", "a"),
    () => event(0, "step_started", "slow"),
    () => event(50, "step_completed", "slow"),
    () => event(50, "step_started", "end"),
    () => event(60, "step_completed", "end"),
  )
  const edges = [
    { source: "a", target: "end" },
    { source: "slow", target: "end" },
  ]
  expect([...criticalPath(replay(events), edges)]).toEqual(["end", "slow"])
})

test("within one millisecond the order of the history counts", () => {
  const events = buildHistory(
    () => event(0, "step_started", "a"),
    () => event(0, "step_completed", "a"),
    () => event(0, "step_started", "b"),
    () => event(0, "step_completed", "b"),
  )
  expect([...criticalPath(replay(events), [{ source: "a", target: "b" }])]).toEqual(["b", "a"])
})

test("a queued step that a migration has taken away does not wait for ever", () => {
  const events = [
    { seq: 1, time: "2026-01-01T00:00:00Z", type: "step_scheduled", step: "gone" },
    { seq: 2, time: "2026-01-01T00:00:00Z", type: "step_scheduled", step: "kept" },
    { seq: 3, time: "2026-01-01T00:00:05Z", type: "execution_migrated" },
  ]
  const states = [...replay(events, Infinity, new Set(["kept"])).values()]
  expect(states.map(({ status, spans }) => [status, spans[0].to])).toEqual([
    ["cancelled", Date.parse(events[2].time)],
    ["queued", null],
  ])
})
