import { expect, test } from "vitest"
import { countByOutcome, groupByDay } from "./dailyOutcomes"
import type { ScheduledTime, ScheduleLogEntry } from "./types"

const run = (
  time: string,
  status: string | null,
  more: Partial<ScheduleLogEntry> = {},
): ScheduleLogEntry => ({
  what: "started",
  time,
  status,
  execution_id: "e",
  ...more,
})
const summarize = (days: ReturnType<typeof groupByDay>) =>
  [...days].map(([day, entries]) => `${day.slice(5)} ${countByOutcome(entries).join(" ")}`).sort()

test("a scheduled time belongs to its day in the schedule's time zone", () => {
  const days = groupByDay([run("2027-01-05T00:30:00+05:30", "completed")], [])
  expect(summarize(days)).toEqual(["01-05 completed,1"])
})

test("a scheduled time with several runs has completed if one of them has", () => {
  const time = "2027-01-05T02:00:00Z"
  const [failed, completed] = [run(time, "failed"), run(time, "completed", { by: "ann" })]
  for (const lines of [
    [completed, failed],
    [failed, completed],
  ]) {
    const days = groupByDay(lines, [])
    expect(summarize(days)).toEqual(["01-05 completed,1"])
    expect(days.get("2027-01-05")).toHaveLength(2)
  }
})

test("consecutive skipped times appear on the days for which they were scheduled", () => {
  const workdays = ["01", "04", "05", "06"].map((day): ScheduledTime => ({
    time: `2027-01-${day}T02:00:00Z`,
  }))
  const line: ScheduleLogEntry = {
    what: "skipped",
    time: workdays[0].time,
    until: workdays[3].time,
    count: 4,
    reason: "paused",
  }
  const ruled = { from: "2026-12-28", to: "2027-01-31", times: workdays }
  expect(summarize(groupByDay([line], [], { ruled }))).toEqual([
    "01-01 skipped,1",
    "01-04 skipped,1",
    "01-05 skipped,1",
    "01-06 skipped,1",
  ])
  const sinceAutumn = { ...line, time: "2026-10-01T02:00:00Z", count: 70 }
  expect(summarize(groupByDay([sinceAutumn], [], { ruled }))).toHaveLength(4)
})

test("without their schedule rule, skipped times are spread evenly, and none is lost", () => {
  const line: ScheduleLogEntry = {
    what: "missed",
    time: "2027-01-01T12:00:00+01:00",
    until: "2027-01-03T11:00:00+01:00",
    count: 48,
  }
  expect(summarize(groupByDay([line], []))).toEqual(["01-01 missed,12", "01-02 missed,24", "01-03 missed,12"])
})

test("a queued run is distinguished from a started one", () => {
  const lines = ["e1", "e2"].map((id, day) =>
    run(`2027-01-0${day + 1}T02:00:00Z`, null, { execution_id: id }),
  )
  expect(summarize(groupByDay(lines, [], { running: ["e1"] }))).toEqual(["01-01 running,1", "01-02 queued,1"])
})

test("an upcoming time shows whether it will be skipped", () => {
  const days = groupByDay(
    [],
    [{ time: "2027-01-01T02:00:00Z", closed: "New Year" }, { time: "2027-01-02T02:00:00Z" }],
  )
  expect(summarize(days)).toEqual(["01-01 left_out,1", "01-02 due,1"])
})
