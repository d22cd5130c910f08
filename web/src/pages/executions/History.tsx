/** The table of an execution's events. Selecting an event shows the graph as it was at that point. */

import { useMemo, useState } from "react"
import type { HistoryEvent, Json } from "../../api"
import { brief, formatUtcTime, words } from "../../format"
import { Masked } from "../../masks/Masked"
import { Table } from "../../components/Table"
import { nameOf } from "../../session"
import { keyOf } from "./replay"
import { searchForm } from "../../components/textSearch"

const seqOf = (event: HistoryEvent) => `${event.seq}`
const clock = (time: string) => time.slice(11, 23)

/** The descriptions of the events whose raw details are hard to read. */
const DESCRIPTIONS: Record<string, (detail: Record<string, Json>) => string> = {
  execution_migrated: ({ from_version, to_version }) => `from version ${from_version} to ${to_version}`,
  execution_restarted: ({ restarted_as }) => `continues as ${restarted_as}`,
  execution_reopened: ({ parent }) => `to compensate its writes for the parent ${parent}`,
  child_started: ({ child }) => `${child}, without waiting for it`,
  compensation_started: ({ child }) => (child ? `in the child ${child}` : ""),
  compensation_completed: () => "the step was undone",
  compensation_failed: ({ code }) => `the step was not undone: ${code}`,
  finally_started: ({ status }) => `the outcome is ${status}`,
  cleanup_blocked: () => "waits until the in-doubt writes are resolved",
  cleanup_skipped: ({ steps, has_finally }) =>
    `skipped ${[...(steps as string[]).map((step) => `the compensation of ${step}`), ...(has_finally ? ["the finally steps"] : [])].join(", ")}`,
  step_skipped: ({ given, resolved }) =>
    resolved ? "it took the resolved result" : given ? "it took a supplied result" : "",
  update_accepted: ({ name }) => `${name}`,
  restart_version_set: ({ to_version }) => `moves to version ${to_version} at its next restart`,
  write_in_doubt: ({ code }) => `it was sent, and may have taken effect (${code})`,
  late_result: ({ code }) => (code ? `it failed with ${code}` : "it succeeded"),
  write_resolved: ({ took_effect }) => (took_effect ? "it took effect" : "it did not take effect"),
}

function describeDetail({ type, detail }: HistoryEvent) {
  if (!DESCRIPTIONS[type]) return detail && brief(detail, 160)
  const { by, reason } = detail ?? {}
  return `${DESCRIPTIONS[type](detail ?? {})}${by ? `, by ${nameOf(`${by}`)}` : ""}${reason ? `: ${reason}` : ""}`
}

/** Return the text of an event's row, followed by its values as the API has them. */
const searchTextOf = (event: HistoryEvent) =>
  searchForm(
    [
      words(event.type),
      event.step && keyOf(event.step, event.path),
      describeDetail(event),
      JSON.stringify(Object.values(event)),
    ].join(" "),
  )

interface HistoryProps {
  events: HistoryEvent[]
  isWhole: boolean
  current: number | undefined
  onChoose: (seq: number) => void
}

export function History({ events, isWhole, current, onChoose }: HistoryProps) {
  const [text, setText] = useState("")
  const search = searchForm(text)
  const texts = useMemo(() => search && events.map(searchTextOf), [events, !search])
  const rows = useMemo(
    () => (texts ? events.filter((_, index) => texts[index].includes(search)) : events),
    [events, texts, search],
  )
  return (
    <div className="history">
      <input
        type="search"
        placeholder="Search by step, event or error"
        aria-label="Search history"
        value={text}
        onChange={(event) => setText(event.target.value)}
      />
      {!isWhole && (
        <p className="hint">Only the first {events.length} events are shown. Use the API to get the rest.</p>
      )}
      <Table
        label="History"
        className="events"
        rows={rows}
        id={seqOf}
        onOpen={({ seq }) => onChoose(seq)}
        marked={new Set(current ? [`${current}`] : [])}
        head={
          <>
            <span role="columnheader">#</span>
            <span role="columnheader">Time (UTC)</span>
            <span role="columnheader">Event</span>
            <span role="columnheader">Step</span>
            <span role="columnheader">Details</span>
          </>
        }
        cells={(event) => (
          <>
            <span role="gridcell" className="figure">
              {event.seq}
            </span>
            <span role="gridcell" className="mono" title={formatUtcTime(event.time)}>
              {clock(event.time)}
            </span>
            <span
              role="gridcell"
              className={/fail|letter|cancel|terminat|cleanup/.test(event.type) ? "bad" : ""}
            >
              {words(event.type)}
            </span>
            <span role="gridcell" className="strong">
              {event.step && keyOf(event.step, event.path)}
            </span>
            <span role="gridcell" className="mono rest" title={JSON.stringify(event.detail)}>
              <Masked text={describeDetail(event)} />
            </span>
          </>
        )}
      />
    </div>
  )
}
