/** One schedule: its month, its log, and what can be done with it. */

import { Play } from "lucide-react"
import { useEffect, useMemo, useState } from "react"
import { at, type Execution, post } from "../../api"
import { count } from "../../format"
import { useNow, useQuery } from "../../live"
import { Dialog, Empty, ProblemNote } from "../../parts/basics"
import { Form, useKey } from "../../parts/Form"
import { useRows } from "../../parts/rows"
import { go, href, refine, useRoute } from "../../route"
import { If } from "../../session"
import { BackfillDialog, Backfills } from "./Backfills"
import { dayOf, isDay, isMonth, localTime, monthOf, plusDays, plusMonths, shortTime, weeksOf } from "./days"
import { Facts } from "./Facts"
import { Head } from "./Head"
import { Day, LINES, Log } from "./Lines"
import { Month } from "./Month"
import { daysOf } from "./sums"
import { type DueTime, type Schedule, startedBy, zoneOf } from "./shapes"
import { TriggerPage } from "./triggers/Trigger"

/** Decisions that are read without being asked for: some days of a schedule that is due each minute. */
const LINES_MAX = 5000
const NO_TIMES: DueTime[] = []

export default function SchedulePage({ name }: { name: string }) {
  const { data: schedule, error, reload } = useQuery<Schedule>(at("schedules", name))
  if (error?.status === 404)
    return (
      <Empty title={`There is no schedule ${name}`}>
        <a href={href(["schedules"])}>All schedules</a>
      </Empty>
    )
  if (!schedule) return <ProblemNote problem={error} />
  if (schedule.trigger)
    return <TriggerPage key={name} schedule={schedule} trigger={schedule.trigger} reload={reload} />
  return <Content schedule={schedule} reload={reload} />
}

const TIMES_MAX = 500 // the most that one answer has

/** What is known of the days that a month shows. */
function useDays(schedule: Schedule, month: string) {
  const path = at("schedules", schedule.name)
  const [most, setMost] = useState(LINES_MAX)
  const { rows: lines, hasMore, isLoading, error, onView } = useRows(`${path}/log`, LINES)
  const weeks = weeksOf(month)
  const [from, to] = [weeks[0][0], weeks.at(-1)![6]]
  const until = `limit=${TIMES_MAX}&until=${to}`
  const { data: next } = useQuery<{ items: DueTime[] }>(`${path}/next?${until}`, { gap_ms: 2000 })
  const isSpread = lines.some(
    ({ time, until = time }) => dayOf(time) !== dayOf(until) && dayOf(time) <= to && dayOf(until) >= from,
  )
  const { data: ruled } = useQuery<{ items: DueTime[] }>(
    isSpread ? `${path}/next?from=${from}&${until}` : null,
    { live: false },
  )

  const oldest = lines.findLast(({ by, backfill }) => !by && !backfill)
  const isWhole = !hasMore || (!!oldest && dayOf(oldest.time) < from)
  const wantsMore = !isWhole && !isLoading && lines.length < most
  useEffect(() => {
    if (wantsMore) onView(0, lines.length)
  }, [wantsMore, lines.length, onView])

  const isPaused = !!schedule.paused
  const coming = next?.items ?? NO_TIMES
  const dense = coming.length === TIMES_MAX ? dayOf(coming.at(-1)!.time) : undefined
  const days = useMemo(() => {
    const known = dense ? coming.filter(({ time }) => dayOf(time) < dense) : coming
    return daysOf(lines, isPaused ? known.map((due) => ({ closed: "paused", ...due })) : known, {
      ruled: ruled && ruled.items.length < TIMES_MAX ? { from, to, times: ruled.items } : undefined,
      running: schedule.running,
    })
  }, [lines, coming, dense, isPaused, ruled, from, to, schedule.running])
  return {
    days,
    lines,
    error,
    /** From this day on there are more due times than were asked for. */
    dense,
    readOn: isWhole || wantsMore || isLoading ? undefined : () => setMost(lines.length + LINES_MAX),
  }
}

const earliest = (one: string, other: string) => (one < other ? one : other)

type Asked = "run" | "backfill"

function Content({ schedule, reload }: { schedule: Schedule; reload: () => void }) {
  const { definition } = schedule
  const { query } = useRoute()
  const zone = zoneOf(schedule)
  const now = useNow(10_000)
  const today = dayOf(localTime(now, zone))
  const day = isDay(query.get("day")) ? query.get("day") : null
  const asked = query.get("month")
  const month = isMonth(asked) ? asked : monthOf(day ?? today)
  const { days, lines, error, dense, readOn } = useDays(schedule, month)
  const [dialog, setDialog] = useState<Asked>()
  const close = () => setDialog(undefined)
  return (
    <div className="page fixed execution">
      <Head
        schedule={schedule}
        reload={reload}
        before={
          !definition.when.event &&
          !definition.when.hook && <button onClick={() => setDialog("backfill")}>Backfill…</button>
        }
      >
        <If may="executions:operate">
          <button className="primary" onClick={() => setDialog("run")}>
            <Play size={14} aria-hidden="true" /> Run now…
          </button>
        </If>
      </Head>
      <Facts schedule={schedule} now={now} />
      <ProblemNote problem={error} />
      <div className="split">
        <section className="stage" aria-label="What ran, and what is to come">
          <div className="pane">
            <Month
              month={month}
              days={days}
              dense={dense}
              today={today}
              zone={zone}
              chosen={day}
              onMonth={(next) => refine({ month: next, day: undefined })}
              onChoose={(next) => refine({ day: next === day ? undefined : next, month })}
            />
            {readOn && (
              <p className="hint">
                Of its log the last {count(lines.length)} lines have been read.{" "}
                <button className="link" onClick={readOn}>
                  Read on
                </button>
              </p>
            )}
            <Backfills schedule={schedule} />
          </div>
        </section>
        <aside className={`panel ${day ? "" : "beside"}`} aria-label={day ? "Day" : "Log"}>
          {day ? (
            <Day
              key={day}
              day={day}
              entries={days.get(day) ?? []}
              isDense={!!dense && day >= dense}
              schedule={schedule}
              onClose={() => refine({ day: undefined, month })}
            />
          ) : (
            <Log lines={lines} schedule={schedule} />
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
  const keyOf = useKey()
  const run = async () => {
    const made = await post<Execution>(at("schedules", name, "run"), { key: keyOf(name) })
    go(["executions", made.id])
    return "Started"
  }
  return (
    <Dialog title={`Run ${name} now`} onClose={onClose}>
      <Form work={run} onDone={onClose}>
        <p>
          Starts {startedBy(definition)} with the inputs of this schedule
          {last && `, for the time since ${shortTime(last.time)}`}. The next due time comes all the same.
        </p>
        <footer>
          <button className="primary">Run it</button>
        </footer>
      </Form>
    </Dialog>
  )
}
