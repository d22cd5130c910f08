/** Lists of scheduled times: those of one day, and the schedule's log. */

import { History, Play } from "lucide-react"
import { type ReactNode, useState } from "react"
import { apiPath, type Execution, post } from "../../../api"
import { count, shortId } from "../../../format"
import { useQuery } from "../../../live"
import { Masked } from "../../../masks/Masked"
import { clockZoneOf, TriggerTime } from "./TriggerTime"
import { ActionButton } from "../../../components/Confirmation"
import { href } from "../../../route"
import { IfPermitted, nameOf } from "../../../session"
import { timeOfDay, longDay, readerTime } from "./dates"
import { OutcomeBadge, Reason } from "./outcomes"
import { countByOutcome, groupByDay, type DayEntry } from "./dailyOutcomes"
import {
  type ScheduledTime,
  type ScheduleLogEntry,
  type Outcome,
  outcomeOf,
  type Schedule,
  OUTCOME_LABELS,
  zoneOf,
  targetWorkflow,
} from "./types"

const INITIAL_ROWS = 100
/** Error messages are loaded only for days with at most this many entries. */
const DETAILED_RUNS_MAX = 10
const RETRYABLE_OUTCOMES = new Set<Outcome>(["failed", "cancelled", "skipped", "missed"])

export interface LogLine extends ScheduleLogEntry {
  id: string
}

export const parseLogLines = (response: Record<string, unknown>) =>
  (response.items as ScheduleLogEntry[]).map((line): LogLine => {
    const { what, time, execution_id = "", backfill = "", reason = "" } = line
    return { ...line, id: [what, time, execution_id, backfill, reason].join(" ") }
  })

interface ItemProps {
  entry: DayEntry
  title: ReactNode
  schedule: Schedule
  /** Whether the list is short enough to show details for this entry. */
  isOne?: boolean
  canRun?: boolean
}

function FailureMessage({ id }: { id: string }) {
  const { data } = useQuery<Execution>(apiPath("executions", id))
  return (
    data?.error && (
      <p className="bad">
        <Masked text={data.error.message} />
      </p>
    )
  )
}

function Item({ entry: { line, due, outcome, time }, title, schedule, isOne, canRun }: ItemProps) {
  const key = `${schedule.name} ${time} ${line?.execution_id ?? ""}` // idempotency key for double clicks
  const run = () => post(apiPath("schedules", schedule.name, "run"), { time, key })
  const notes = [due?.closed, due?.moved && `Moved ${due.moved}`, due?.note].filter(Boolean)
  return (
    <li>
      <div>
        <span className="strong">{title}</span>
        <OutcomeBadge outcome={outcome} />
        {line?.execution_id && (
          <a className="mono quiet" href={href(["executions", line.execution_id])} title={line.execution_id}>
            {shortId(line.execution_id)}
          </a>
        )}
        {line?.backfill ? (
          <span className="hint" title={`Backfill by ${nameOf(line.by ?? "")}`}>
            <History size={12} role="img" aria-label="Backfill" />
          </span>
        ) : (
          line?.by && <small>by {nameOf(line.by)}</small>
        )}
        {canRun && (
          <IfPermitted may="executions:operate">
            <ActionButton
              aria-label={`Start run for ${readerTime(time)}`}
              work={run}
              done="Run started"
              confirm={{
                title: `Run ${schedule.name}`,
                button: "Start run",
                isSafe: true,
                children: (
                  <p>
                    This starts a new execution of {targetWorkflow(schedule.definition)} for the scheduled
                    time <TriggerTime time={time} zone={clockZoneOf(schedule)} />. If an earlier run for that
                    time sent writes, they are sent again.
                  </p>
                ),
              }}
            >
              <Play size={12} aria-hidden="true" /> Start run…
            </ActionButton>
          </IfPermitted>
        )}
      </div>
      {line?.reason && (
        <p>
          <Reason text={line.reason} />
        </p>
      )}
      {isOne && outcome === "failed" && line?.execution_id && <FailureMessage id={line.execution_id} />}
      {notes.map((note) => (
        <p key={note}>{note}</p>
      ))}
    </li>
  )
}

/** A list that shows its first rows, with a button to show more. */
function ExpandableList<T>({ all, children }: { all: T[]; children: (shown: T[]) => ReactNode }) {
  const [shown, setShown] = useState(INITIAL_ROWS)
  const left = all.length - shown
  return (
    <>
      <ol className="decisions">{children(all.slice(0, shown))}</ol>
      {left > 0 && (
        <button className="link" onClick={() => setShown(shown + 5 * INITIAL_ROWS)}>
          Show more ({count(left)} remaining)
        </button>
      )}
    </>
  )
}

interface DayDetailsProps {
  day: string
  entries: DayEntry[]
  /** Whether the day may have more upcoming times than `entries` contains. */
  isDense: boolean
  schedule: Schedule
  onClose: () => void
}

/** Lists the scheduled times of a day, optionally filtered by outcome. */
export function DayDetails({ day, entries: known, isDense, schedule, onClose }: DayDetailsProps) {
  const { data } = useQuery<{ items: ScheduledTime[]; truncated: boolean }>(
    isDense ? `${apiPath("schedules", schedule.name, "next")}?limit=500&from=${day}&until=${day}` : null,
    { gap_ms: 5000 },
  )
  const own = (data?.items ?? []).filter(({ time }) => !known.some((one) => one.time === time))
  const entries = isDense ? [...known, ...(groupByDay([], own).get(day) ?? [])] : known
  const [only, setOnly] = useState<Outcome>()
  const counts = countByOutcome(entries)
  /** Return whether this is the newest (first listed) entry for its time, and no run for that time has completed. */
  const isLast = (entry: DayEntry) =>
    entries.find(({ time }) => time === entry.time) === entry &&
    !entries.some(({ time, outcome }) => time === entry.time && outcome === "completed")
  const shown = entries.filter(({ outcome }) => !only || outcome === only)
  return (
    <>
      <header>
        <h2>
          {longDay(day)} <small>{zoneOf(schedule)}</small>
        </h2>
        <button className="quiet" onClick={onClose}>
          Show log
        </button>
      </header>
      {!entries.length && !isDense && <p className="hint">No runs are scheduled for this day.</p>}
      {data?.truncated && <p className="hint">Only the first 500 scheduled times of this day are shown.</p>}
      {counts.length > 1 && entries.length > 3 && (
        <div className="chips" role="group" aria-label="Filter by outcome">
          {counts.map(([outcome, number]) => (
            <button
              key={outcome}
              aria-pressed={only === outcome}
              onClick={() => setOnly(only === outcome ? undefined : outcome)}
            >
              {number} {OUTCOME_LABELS[outcome]}
            </button>
          ))}
        </div>
      )}
      <ExpandableList all={shown}>
        {(part) =>
          part.map((entry, place) => (
            <Item
              key={place}
              entry={entry}
              title={`${timeOfDay(entry.time)}${entry.count > 1 ? ` and ${count(entry.count - 1)} more` : ""}`}
              schedule={schedule}
              isOne={entries.length <= DETAILED_RUNS_MAX}
              canRun={entry.count === 1 && RETRYABLE_OUTCOMES.has(entry.outcome) && isLast(entry)}
            />
          ))
        }
      </ExpandableList>
    </>
  )
}

/** Lists the outcomes of scheduled times, newest first. */
export function ScheduleLog({ lines, schedule }: { lines: LogLine[]; schedule: Schedule }) {
  return (
    <>
      <h2>Log</h2>
      {!lines.length && <p className="hint">{schedule.trigger ? "No messages yet." : "No runs yet."}</p>}
      <ExpandableList all={lines}>
        {(part) =>
          part.map((line) => {
            const { time, until, count = 1 } = line
            const title =
              count > 1 ? (
                `${readerTime(time)} to ${readerTime(until!)}, ${count} times`
              ) : (
                <TriggerTime time={time} zone={clockZoneOf(schedule)} />
              )
            const entry = { time, count, outcome: outcomeOf(line, schedule.running), line }
            return <Item key={line.id} entry={entry} title={title} schedule={schedule} />
          })
        }
      </ExpandableList>
    </>
  )
}
