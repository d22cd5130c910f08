/** Pure functions that group past outcomes and upcoming scheduled times by day. */

import { dayOf, plusDays } from "./dates"
import { type ScheduledTime, type ScheduleLogEntry, type Outcome, outcomeOf } from "./types"

/** One scheduled time within a day, or `count` times with the same outcome. */
export interface DayEntry {
  time: string
  count: number
  outcome: Outcome
  line?: ScheduleLogEntry
  due?: ScheduledTime
}

export type EntriesByDay = ReadonlyMap<string, DayEntry[]>

const parseTime = (time: string) => Date.parse(time)
const startOf = (day: string, like: string) => parseTime(`${day}T00:00:00${like.slice(19) || "Z"}`)

/** The times that a schedule's rule produces in a date range. */
export interface ExpectedTimes {
  from: string
  to: string
  times: ScheduledTime[]
}

interface GroupingOptions {
  ruled?: ExpectedTimes
  /** The IDs of the running executions. */
  running?: string[]
}

/**
 * Split a log line into one entry per day.
 *
 * A line that covers many scheduled times records only the first and the last. The others are taken from `ruled` if
 * it matches, and are spread evenly otherwise.
 */
function splitByDay(line: ScheduleLogEntry, { ruled, running = [] }: GroupingOptions): DayEntry[] {
  const { time, until = time, count = 1 } = line
  const outcome = outcomeOf(line, running)
  if (dayOf(time) === dayOf(until)) return [{ time, count, outcome, line }]
  const [first, last] = [parseTime(time), parseTime(until)]
  const own = (ruled?.times ?? []).filter(
    (due) => parseTime(due.time) >= first && parseTime(due.time) <= last,
  )
  const isCut = !!ruled && (dayOf(time) < ruled.from || dayOf(until) > ruled.to)
  if (own.length === count || (isCut && own.length > 0 && own.length < count)) {
    const found = new Map<string, DayEntry>()
    for (const due of own) {
      const day = dayOf(due.time)
      const entry = found.get(day)
      if (entry) entry.count++
      else found.set(day, { time: due.time, count: 1, outcome, line })
    }
    return [...found.values()]
  }
  const entries: DayEntry[] = []
  let assigned = 0
  for (let day = dayOf(time); day <= dayOf(until); day = plusDays(day, 1)) {
    const end = Math.min(last, startOf(plusDays(day, 1), time) - 1)
    const passed = end === last ? count : 1 + Math.floor(((end - first) / (last - first)) * (count - 1))
    if (passed > assigned)
      entries.push({
        time: day === dayOf(time) ? time : `${day}${time.slice(10)}`,
        count: passed - assigned,
        outcome,
        line,
      })
    assigned = passed
  }
  return entries
}

/** Group log lines (newest first) and upcoming scheduled times by day. */
export function groupByDay(
  lines: ScheduleLogEntry[],
  upcoming: ScheduledTime[],
  known: GroupingOptions = {},
): EntriesByDay {
  const days = new Map<string, DayEntry[]>()
  const add = (entry: DayEntry) => {
    const day = dayOf(entry.time)
    const existing = days.get(day)
    if (existing) existing.push(entry)
    else days.set(day, [entry])
  }
  for (const line of lines) for (const entry of splitByDay(line, known)) add(entry)
  for (const due of upcoming) add({ time: due.time, count: 1, outcome: due.closed ? "left_out" : "due", due })
  for (const entries of days.values())
    entries.sort((one, other) => parseTime(one.time) - parseTime(other.time))
  return days
}

const ORDER: Outcome[] = [
  "failed",
  "missed",
  "refused",
  "cancelled",
  "running",
  "queued",
  "completed",
  "joined",
  "signalled",
  "skipped",
  "due",
  "left_out",
]

/** Return one entry per scheduled time. If a time was run more than once, its best outcome counts. */
export function bestPerTime(entries: DayEntry[]): DayEntry[] {
  const best = new Map<string, DayEntry>()
  for (const entry of entries) {
    const known = best.get(entry.time)
    if (!known || rank(entry) > rank(known)) best.set(entry.time, entry)
  }
  return [...best.values()]
}

/** Count the scheduled times by outcome, with problems first. */
export function countByOutcome(entries: DayEntry[]): [Outcome, number][] {
  const counts = new Map<Outcome, number>()
  for (const { outcome, count } of bestPerTime(entries))
    counts.set(outcome, (counts.get(outcome) ?? 0) + count)
  return ORDER.flatMap((outcome) => {
    const count = counts.get(outcome)
    return count ? [[outcome, count]] : []
  })
}

const OUTCOME_RANKS: Partial<Record<Outcome, number>> = {
  completed: 3,
  running: 2,
  queued: 2,
  failed: 1,
  cancelled: 1,
}
const rank = ({ outcome }: DayEntry) => OUTCOME_RANKS[outcome] ?? 0
