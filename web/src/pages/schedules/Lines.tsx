/** Due times one below the other: those of a day, and the log. */

import { History, Play } from "lucide-react"
import { type ReactNode, useState } from "react"
import { at, type Execution, post } from "../../api"
import { count, several, shortId } from "../../format"
import { useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { attempt } from "../../parts/basics"
import { href } from "../../route"
import { If, nameOf } from "../../session"
import { clockOf, longDay, shortTime } from "./days"
import { OutcomeMark, Reason } from "./marks"
import { countsOf, daysOf, type Entry } from "./sums"
import { type DueTime, type Line, type Outcome, outcomeOf, type Schedule, TOLD, zoneOf } from "./shapes"

const SHOWN = 100
/** Of so many runs of a day it is said why they have failed. */
const EACH_MAX = 10
const LACKING = new Set<Outcome>(["failed", "cancelled", "skipped", "missed"])

export interface LogLine extends Line {
  id: string
}

export const LINES = (answer: Record<string, unknown>) =>
  (answer.items as Line[]).map((line): LogLine => {
    const { what, time, execution_id = "", backfill = "", reason = "" } = line
    return { ...line, id: [what, time, execution_id, backfill, reason].join(" ") }
  })

interface ItemProps {
  entry: Entry
  title: string
  schedule: Schedule
  /** Whether it is one of a few, of which more is told. */
  isOne?: boolean
  canRun?: boolean
}

function WhyFailed({ id }: { id: string }) {
  const { data } = useQuery<Execution>(at("executions", id), { live: false })
  return (
    data?.error && (
      <p className="bad">
        <Masked text={data.error.message} />
      </p>
    )
  )
}

function Item({ entry: { line, due, outcome, time }, title, schedule, isOne, canRun }: ItemProps) {
  const sent = !schedule.trigger && line?.delivery // what a hook was sent is taken again
  const key = `${schedule.name} ${time} ${line?.execution_id ?? ""}` // a second click starts nothing more
  const body = sent ? { delivery: sent } : { time, key }
  const run = () => attempt("Started", () => post<Execution>(at("schedules", schedule.name, "run"), body))
  const notes = [due?.closed, due?.moved && `moved ${due.moved}`, due?.note].filter(Boolean)
  return (
    <li>
      <div>
        <time className="strong" dateTime={time}>
          {title}
        </time>
        <OutcomeMark outcome={outcome} />
        {line?.execution_id && (
          <a className="mono quiet" href={href(["executions", line.execution_id])} title={line.execution_id}>
            {shortId(line.execution_id)}
          </a>
        )}
        {line?.backfill ? (
          <span className="hint" title={`Backfill by ${nameOf(line.by ?? "")}`}>
            <History size={12} role="img" aria-label="backfill" />
          </span>
        ) : (
          line?.by && <small>by {nameOf(line.by)}</small>
        )}
        {(canRun || sent) && (
          <If may="executions:operate">
            <button aria-label={`Run it: ${shortTime(time)}`} onClick={() => void run()}>
              <Play size={12} aria-hidden="true" /> Run it
            </button>
          </If>
        )}
      </div>
      {line?.reason && (
        <p>
          <Reason text={line.reason} zone={zoneOf(schedule)} />
        </p>
      )}
      {isOne && outcome === "failed" && line?.execution_id && <WhyFailed id={line.execution_id} />}
      {notes.map((note) => (
        <p key={note}>{note}</p>
      ))}
    </li>
  )
}

/** A list that begins with so many, and grows. */
function Growing<T>({ all, of, children }: { all: T[]; of: string; children: (shown: T[]) => ReactNode }) {
  const [shown, setShown] = useState(SHOWN)
  const left = all.length - shown
  return (
    <>
      <ol className="decisions">{children(all.slice(0, shown))}</ol>
      {left > 0 && (
        <button className="link" onClick={() => setShown(shown + 5 * SHOWN)}>
          {several(left, of)} more
        </button>
      )}
    </>
  )
}

interface DayProps {
  day: string
  entries: Entry[]
  /** Whether there is more to come than these. */
  isDense: boolean
  schedule: Schedule
  onClose: () => void
}

/** All due times of a day, or those that came to one thing. */
export function Day({ day, entries: known, isDense, schedule, onClose }: DayProps) {
  const { data } = useQuery<{ items: DueTime[] }>(
    isDense ? `${at("schedules", schedule.name, "next")}?limit=500&from=${day}&until=${day}` : null,
    { live: false },
  )
  const own = (data?.items ?? []).filter(({ time }) => !known.some((one) => one.time === time))
  const entries = isDense ? [...known, ...(daysOf([], own).get(day) ?? [])] : known
  const [only, setOnly] = useState<Outcome>()
  const counts = countsOf(entries)
  /** Whether nothing has come of its due time since: of those with the same time the newest is the first. */
  const isLast = (entry: Entry) =>
    entries.find(({ time }) => time === entry.time) === entry &&
    !entries.some(({ time, outcome }) => time === entry.time && outcome === "completed")
  const shown = entries.filter(({ outcome }) => !only || outcome === only)
  return (
    <>
      <header>
        <h2>{longDay(day)}</h2>
        <button className="quiet" onClick={onClose}>
          Log
        </button>
      </header>
      {!entries.length && !isDense && <p className="hint">Nothing was due on this day, or is.</p>}
      {counts.length > 1 && entries.length > 3 && (
        <div className="chips" role="group" aria-label="Only">
          {counts.map(([outcome, number]) => (
            <button
              key={outcome}
              aria-pressed={only === outcome}
              onClick={() => setOnly(only === outcome ? undefined : outcome)}
            >
              {number} {TOLD[outcome]}
            </button>
          ))}
        </div>
      )}
      <Growing all={shown} of="due time">
        {(part) =>
          part.map((entry, place) => (
            <Item
              key={place}
              entry={entry}
              title={`${clockOf(entry.time)}${entry.count > 1 ? ` and ${count(entry.count - 1)} more` : ""}`}
              schedule={schedule}
              isOne={entries.length <= EACH_MAX}
              canRun={entry.count === 1 && LACKING.has(entry.outcome) && isLast(entry)}
            />
          ))
        }
      </Growing>
    </>
  )
}

/** What became of due times, newest first. */
export function Log({ lines, schedule }: { lines: LogLine[]; schedule: Schedule }) {
  return (
    <>
      <h2>Log</h2>
      {!lines.length && (
        <p className="hint">{schedule.trigger ? "No message has come yet." : "Nothing has been due yet."}</p>
      )}
      <Growing all={lines} of="line">
        {(part) =>
          part.map((line) => {
            const { time, until, count = 1 } = line
            const title =
              count > 1 ? `${shortTime(time)} to ${shortTime(until!)}, ${count} times` : shortTime(time)
            const entry = { time, count, outcome: outcomeOf(line, schedule.running), line }
            return <Item key={line.id} entry={entry} title={title} schedule={schedule} />
          })
        }
      </Growing>
    </>
  )
}
