/** The page for one schedule: its month view, log and actions. */

import { Play } from "lucide-react"
import { useEffect, useMemo, useState } from "react"
import { apiPath, type Execution, post } from "../../../api"
import { count } from "../../../format"
import { useNow, useQuery } from "../../../live"
import { ProblemNote } from "../../../components/basics"
import { ConfirmDialog } from "../../../components/Confirmation"
import { useIdempotencyKey } from "../../../components/Form"
import { useRows } from "../../../components/pagination"
import { go, updateQueryParams, useRoute } from "../../../route"
import { IfPermitted } from "../../../session"
import { BackfillDialog, Backfills } from "./Backfills"
import { dayOf, isDay, isMonth, localTime, monthOf, plusDays, plusMonths, weeksOf, readerTime } from "./dates"
import { ScheduleSummary } from "./ScheduleSummary"
import { TriggerHeader } from "../TriggerHeader"
import { DayDetails, parseLogLines, ScheduleLog } from "./ScheduleLog"
import { MonthView } from "./MonthView"
import { groupByDay } from "./dailyOutcomes"
import { type ScheduledTime, type Schedule, targetWorkflow, zoneOf } from "./types"

/** The number of log lines to load automatically. It covers a few days of a schedule that runs every minute. */
const LINES_MAX = 5000
const NO_TIMES: ScheduledTime[] = []

const TIMES_MAX = 500 // the API's maximum page size

/** Load the log and the upcoming times for the days in a month view. */
function useDays(schedule: Schedule, month: string) {
  const path = apiPath("schedules", schedule.name)
  const [lineLimit, setLineLimit] = useState(LINES_MAX)
  const { rows: lines, hasMore, isLoading, error, onView } = useRows(`${path}/log`, parseLogLines)
  const weeks = weeksOf(month)
  const [from, to] = [weeks[0][0], weeks.at(-1)![6]]
  const until = `limit=${TIMES_MAX}&until=${to}`
  const { data: next } = useQuery<{ items: ScheduledTime[] }>(`${path}/next?${until}`, { gap_ms: 2000 })
  const hasMultiDayLine = lines.some(
    ({ time, until = time }) => dayOf(time) !== dayOf(until) && dayOf(time) <= to && dayOf(until) >= from,
  )
  const { data: expected } = useQuery<{ items: ScheduledTime[] }>(
    hasMultiDayLine ? `${path}/next?from=${from}&${until}` : null,
    { gap_ms: 5000 },
  )

  const oldest = lines.findLast(({ by, backfill }) => !by && !backfill)
  const isWhole = !hasMore || (!!oldest && dayOf(oldest.time) < from)
  const wantsMore = !isWhole && !isLoading && lines.length < lineLimit
  useEffect(() => {
    if (wantsMore) onView(0, lines.length)
  }, [wantsMore, lines.length, onView])

  const isPaused = !!schedule.paused
  const upcoming = next?.items ?? NO_TIMES
  const dense = upcoming.length === TIMES_MAX ? dayOf(upcoming.at(-1)!.time) : undefined
  const days = useMemo(() => {
    const known = dense ? upcoming.filter(({ time }) => dayOf(time) < dense) : upcoming
    return groupByDay(lines, isPaused ? known.map((due) => ({ closed: "paused", ...due })) : known, {
      ruled: expected && expected.items.length < TIMES_MAX ? { from, to, times: expected.items } : undefined,
      running: schedule.running,
    })
  }, [lines, upcoming, dense, isPaused, expected, from, to, schedule.running])
  return {
    days,
    lines,
    error,
    /** The first day whose upcoming times may have been cut off by `TIMES_MAX`. */
    dense,
    readOn: isWhole || wantsMore || isLoading ? undefined : () => setLineLimit(lines.length + LINES_MAX),
  }
}

const earliest = (one: string, other: string) => (one < other ? one : other)

type DialogName = "run" | "backfill"

export function SchedulePage({ schedule }: { schedule: Schedule }) {
  const { definition } = schedule
  const { query } = useRoute()
  const zone = zoneOf(schedule)
  const now = useNow(10_000)
  const today = dayOf(localTime(now, zone))
  const day = isDay(query.get("day")) ? query.get("day") : null
  const requestedMonth = query.get("month")
  const month = isMonth(requestedMonth) ? requestedMonth : monthOf(day ?? today)
  const { days, lines, error, dense, readOn } = useDays(schedule, month)
  const [dialog, setDialog] = useState<DialogName>()
  const close = () => setDialog(undefined)
  return (
    <div className="page fixed execution">
      <TriggerHeader
        schedule={schedule}

        before={!definition.when.event && <button onClick={() => setDialog("backfill")}>Backfill…</button>}
      >
        <IfPermitted may="executions:operate">
          <button className="primary" onClick={() => setDialog("run")}>
            <Play size={14} aria-hidden="true" /> Run now…
          </button>
        </IfPermitted>
      </TriggerHeader>
      <ScheduleSummary schedule={schedule} now={now} />
      <ProblemNote problem={error} />
      <div className="split">
        <section className="stage" aria-label="Past and upcoming runs">
          <div className="pane">
            <MonthView
              month={month}
              days={days}
              dense={dense}
              today={today}
              zone={zone}
              chosen={day}
              onMonth={(next) => updateQueryParams({ month: next, day: undefined })}
              onChoose={(next) => updateQueryParams({ day: next === day ? undefined : next, month })}
            />
            {readOn && (
              <p className="hint">
                Showing the last {count(lines.length)} log entries.{" "}
                <button className="link" onClick={readOn}>
                  Load more
                </button>
              </p>
            )}
            <Backfills schedule={schedule} />
          </div>
        </section>
        <aside className={`panel ${day ? "" : "beside"}`} aria-label={day ? "Day" : "Log"}>
          {day ? (
            <DayDetails
              key={day}
              day={day}
              entries={days.get(day) ?? []}
              isDense={!!dense && day >= dense}
              schedule={schedule}
              onClose={() => updateQueryParams({ day: undefined, month })}
            />
          ) : (
            <ScheduleLog lines={lines} schedule={schedule} />
          )}
        </aside>
      </div>
      {dialog === "run" && <RunDialog schedule={schedule} onClose={close} />}
      {dialog === "backfill" && (
        <BackfillDialog
          schedule={schedule}
          from={earliest(day ?? `${month}-01`, today)}
          to={earliest(day ?? plusDays(`${plusMonths(month, 1)}-01`, -1), today)}
          onClose={close}
        />
      )}
    </div>
  )
}

function RunDialog({ schedule, onClose }: { schedule: Schedule; onClose: () => void }) {
  const { name, definition, last_run: last } = schedule
  const keyOf = useIdempotencyKey()
  const run = async () => {
    const execution = await post<Execution>(apiPath("schedules", name, "run"), { key: keyOf(name) })
    go(["executions", execution.id])
    return "Run started"
  }
  return (
    <ConfirmDialog title={`Run ${name} now`} button="Start run" isSafe work={run} onClose={onClose}>
      <p>
        This starts {targetWorkflow(definition)} with the inputs of this trigger
        {last && `, for the period since ${readerTime(last.time)}`}. Later runs still start as usual.
      </p>
    </ConfirmDialog>
  )
}
