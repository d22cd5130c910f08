/** One schedule: its month, its log, and what can be done with it. */

import { Pause, Pencil, Play, Trash2 } from "lucide-react"
import { useEffect, useMemo, useState } from "react"
import { at, type Execution, post, send } from "../../api"
import { ago, count } from "../../format"
import { useNow, useQuery } from "../../live"
import { attempt, CopyButton, Dialog, Empty, ExecutionId, Fact, ProblemNote } from "../../parts/basics"
import { Form, useKey } from "../../parts/Form"
import { useRows } from "../../parts/rows"
import { TextArea } from "../../parts/TextArea"
import { go, href, refine, useRoute } from "../../route"
import { If, nameOf } from "../../session"
import { BackfillDialog, Backfills } from "./Backfills"
import {
  dayOf,
  isDay,
  isMonth,
  localTime,
  monthOf,
  plusDays,
  plusMonths,
  shortTime,
  untilThen,
  weeksOf,
} from "./days"
import { Day, Log, type LogLine } from "./Lines"
import { OutcomeMark, Reason } from "./marks"
import { Month } from "./Month"
import { daysOf } from "./sums"
import { type DueTime, type Line, outcomeOf, type Schedule, startedBy, zoneOf } from "./shapes"

/** Decisions that are read without being asked for: some days of a schedule that is due each minute. */
const LINES_MAX = 5000
const NO_TIMES: DueTime[] = []

const LINES = (answer: Record<string, unknown>) =>
  (answer.items as Line[]).map((line): LogLine => {
    const { what, time, execution_id = "", backfill = "", reason = "" } = line
    return { ...line, id: [what, time, execution_id, backfill, reason].join(" ") }
  })

export function SchedulePage({ name }: { name: string }) {
  const { data: schedule, error, reload } = useQuery<Schedule>(at("schedules", name))
  if (error?.status === 404)
    return (
      <Empty title={`There is no schedule ${name}`}>
        <a href={href(["schedules"])}>All schedules</a>
      </Empty>
    )
  if (!schedule) return <ProblemNote problem={error} />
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

type Asked = "run" | "pause" | "backfill" | "delete"

function Content({ schedule, reload }: { schedule: Schedule; reload: () => void }) {
  const { name, definition, paused } = schedule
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
  const resume = () =>
    void attempt("It starts again, from the next due time on", () =>
      post(at("schedules", name, "resume"), { reason: "" }),
    ).then(reload)
  return (
    <div className="page fixed execution">
      <header className="top">
        <div>
          <a className="crumb" href={href(["schedules"])}>
            Schedules
          </a>
          <h1>{name}</h1>
          {definition.description && <em>{String(definition.description)}</em>}
        </div>
        <div className="actions">
          <If may="workflows:write">
            <button className="quiet" aria-label="Delete this schedule" onClick={() => setDialog("delete")}>
              <Trash2 size={14} aria-hidden="true" />
            </button>
            <a className="button" href={href(["schedules", name], { edit: "1" })}>
              <Pencil size={13} aria-hidden="true" /> Edit
            </a>
          </If>
          <If may="executions:operate">
            {!definition.when.event && !definition.when.hook && (
              <button onClick={() => setDialog("backfill")}>Backfill…</button>
            )}
            {paused ? (
              <button onClick={resume}>Resume</button>
            ) : (
              <button onClick={() => setDialog("pause")}>
                <Pause size={13} aria-hidden="true" /> Pause…
              </button>
            )}
            <button className="primary" onClick={() => setDialog("run")}>
              <Play size={14} aria-hidden="true" /> Run now…
            </button>
          </If>
        </div>
      </header>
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
      {dialog === "pause" && <PauseDialog name={name} reload={reload} onClose={close} />}
      {dialog === "backfill" && (
        <BackfillDialog
          schedule={schedule}
          from={earliest(day ?? `${month}-01`, today)}
          to={earliest(day ?? plusDays(`${plusMonths(month, 1)}-01`, -1), today)}
          onClose={close}
        />
      )}
      {dialog === "delete" && (
        <Dialog title={`Delete ${name}`} onClose={close}>
          <Form
            onDone={() => go(["schedules"])}
            work={async () => {
              await send("DELETE", at("schedules", name))
              return "Deleted"
            }}
          >
            <p>Runs under way go on; those that wait for their turn are cancelled.</p>
            <footer>
              <button className="danger">Delete it</button>
            </footer>
          </Form>
        </Dialog>
      )}
    </div>
  )
}

/** What it is, and how it stands; what somebody should know of it first. */
function Facts({ schedule, now }: { schedule: Schedule; now: number }) {
  const { definition, paused, next, last_run: last, failures, running, waiting, at_risk, address } = schedule
  const zone = zoneOf(schedule)
  const following = next.find(({ closed }) => !closed) ?? next.at(0)
  return (
    <>
      {paused && (
        <p className="note">
          <strong>Paused</strong> {ago(paused.since, now)} {paused.by && `by ${nameOf(paused.by)}`}
          {paused.reason && `: ${paused.reason}`}. What is due meanwhile is skipped.
        </p>
      )}
      {at_risk && (
        <p className="note wait">
          <strong>At risk</strong>: <Reason text={at_risk} zone={zone} />
        </p>
      )}
      {failures > 1 && <p className="note bad">The last {failures} runs have failed.</p>}
      <dl className="facts">
        <Fact name="Workflow">
          <a href={href(["workflows", definition.workflow], { version: `${definition.version ?? ""}` })}>
            {startedBy(definition)}
          </a>
        </Fact>
        <Fact name="When">{schedule.in_words}</Fact>
        <Fact name="Next">
          {following ? (
            <span title={following.time}>
              {shortTime(following.time)},{" "}
              {paused ? "unless it is still paused" : (following.closed ?? untilThen(following.time, now))}
            </span>
          ) : (
            "–"
          )}
        </Fact>
        <Fact name="Last run">
          {last ? (
            <>
              {shortTime(last.time)} <OutcomeMark outcome={outcomeOf(last, running)} />
              <ExecutionId id={last.execution_id!} href={href(["executions", last.execution_id!])} />
            </>
          ) : (
            "–"
          )}
        </Fact>
        {address && (
          <Fact name="Address">
            <CopyButton
              text={new URL(address, location.origin).href}
              label="Copy the address of the web hook"
            />
          </Fact>
        )}
        {running.length + waiting > 0 && (
          <Fact name="Now">
            {[running.length && `${running.length} under way`, waiting && `${waiting} waiting`]
              .filter(Boolean)
              .join(", ")}
          </Fact>
        )}
        {definition.calendar && (
          <Fact name="Calendar">
            <a href={href(["calendars", definition.calendar])}>{definition.calendar}</a>
          </Fact>
        )}
        {!!definition.after?.length && (
          <Fact name="After">
            {definition.after.map((other) => (
              <a key={other} href={href(["schedules", other])}>
                {other}
              </a>
            ))}
          </Fact>
        )}
      </dl>
    </>
  )
}

function PauseDialog({ name, reload, onClose }: { name: string; reload: () => void; onClose: () => void }) {
  const [reason, setReason] = useState("")
  const pause = async () => {
    await post(at("schedules", name, "pause"), { reason })
    reload()
    return "Paused"
  }
  return (
    <Dialog title={`Pause ${name}`} onClose={onClose}>
      <Form work={pause} onDone={onClose}>
        <p>What runs goes on. What is due is skipped until somebody resumes it.</p>
        <TextArea
          label="Why"
          text={reason}
          onText={setReason}
          hint="stands beside each due time that is skipped"
          isLine
        />
        <footer>
          <button className="primary">Pause it</button>
        </footer>
      </Form>
    </Dialog>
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
