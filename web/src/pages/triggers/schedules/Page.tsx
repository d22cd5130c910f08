/** The Schedules page: lists each schedule's next run, its latest result and any problems. */

import { CalendarClock, Plus } from "lucide-react"
import { lazy, Suspense, useCallback, useEffect, useMemo } from "react"
import type { Page } from "../.."
import { count, ms, pluralize, words } from "../../../format"
import { useNow } from "../../../live"
import { Empty, ProblemNote } from "../../../components/basics"
import { useRows } from "../../../components/pagination"
import { Count, Table } from "../../../components/Table"
import { go, href, updateQueryParams, useRoute } from "../../../route"
import { IfPermitted, usePermission } from "../../../session"
import { shortTime, formatTimeUntil } from "./dates"
import { OutcomeBadge } from "./outcomes"
import { outcomeOf, type Schedule, targetWorkflow } from "./types"
import { TRIGGER_STATUS_CLASSES, formatRate } from "../message-triggers/types"
import "./page.css"

export const page: Page = {
  place: 12,
  section: "Build",
  route: "triggers",
  formerRoute: "schedules",
  title: "Triggers",
  keywords: "webhooks schedules cron events messages queue consumer",
  key: "s",
  icon: CalendarClock,
  may: "executions:read",
}

const SchedulePage = lazy(() => import("./SchedulePage"))
const ScheduleForm = lazy(() => import("./ScheduleForm"))

export default function SchedulesPage({ id }: { id?: string }) {
  const { query } = useRoute()
  const mayWrite = usePermission("workflows:write")
  const isEditing = mayWrite && (query.get("edit") || query.get("new"))
  return (
    <Suspense>
      {isEditing ? <ScheduleForm name={id} /> : id ? <SchedulePage name={id} /> : <Schedules />}
    </Suspense>
  )
}

interface Row extends Schedule {
  id: string
}

const SCHEDULES = (response: Record<string, unknown>) =>
  (response.items as Schedule[]).map((one): Row => ({ ...one, id: one.name }))
const idOf = ({ id }: Row) => id

/** Return the log line of the latest scheduled time, if that time did not start a run. */
const withoutRun = ({ last_run: last, last_without_run: other }: Row) =>
  other && !(last && ms(last.time) > ms(other.time)) ? other : undefined
const isMissed = (row: Row) => withoutRun(row)?.what === "missed"

/** The state filters, each with its status class, label and predicate. */
const STATE_FILTERS: [string, string, (row: Row) => boolean][] = [
  ["paused", "paused", ({ paused }) => !!paused],
  ["waiting", "at risk", ({ at_risk }) => !!at_risk],
  [
    "failed",
    "failed",
    ({ failures, trigger }) =>
      failures > 0 || (!!trigger && TRIGGER_STATUS_CLASSES[trigger.state] === "failed"),
  ],
  ["missed", "missed", isMissed],
]

/** Return the most important status to show next to the result of the last run. */
function stateOf(row: Row): [look: string, text: string, more?: string] | undefined {
  const { paused, at_risk, failures, running, waiting, trigger } = row
  const other = withoutRun(row)
  if (paused) return ["paused", "paused", paused.reason]
  if (trigger && trigger.state !== "reading")
    return [TRIGGER_STATUS_CLASSES[trigger.state], words(trigger.state), trigger.why]
  if (at_risk) return ["waiting", "at risk", at_risk]
  if (failures > 1) return ["failed", `${failures} failures`]
  if (trigger)
    return trigger.refused ? ["waiting", `${count(trigger.refused)} refused`] : ["completed", "reading"]
  if (other)
    return [other.what, `${(other.count ?? 1) > 1 ? `${other.count} ` : ""}${other.what}`, other.reason]
  if (running.length > 1) return ["running", `${running.length} under way`]
  return waiting ? ["queued", `${waiting} waiting`] : undefined
}

function Schedules() {
  const { query } = useRoute()
  const [text, state] = [query.get("text") ?? "", query.get("state") ?? ""]
  const { rows: known, isLoading, hasMore, error, onView } = useRows("/v1/schedules", SCHEDULES)
  const now = useNow(5000)
  const rows = useMemo(() => {
    const searchText = text.trim().toLowerCase()
    return known.filter(
      (row) =>
        `${row.name} ${targetWorkflow(row.definition)}`.toLowerCase().includes(searchText) &&
        (STATE_FILTERS.find(([look]) => look === state)?.[2](row) ?? true),
    )
  }, [known, text, state])
  const isFiltered = !!(text || state)
  const viewAll = useCallback(() => onView(0, Infinity), [onView]) // a match can be on any page
  useEffect(() => {
    if (isFiltered) viewAll()
  }, [isFiltered, viewAll])
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Schedules</h1>
        <div className="actions">
          <a className="button" href={href(["calendars"])}>
            Calendars
          </a>
          <IfPermitted may="workflows:write">
            <a className="button primary" href={href(["triggers"], { new: "1" })}>
              <Plus size={14} aria-hidden="true" /> New
            </a>
          </IfPermitted>
        </div>
      </header>
      <div className="filters">
        <input
          type="search"
          data-filter=""
          placeholder="Name or workflow"
          aria-label="Filter by name or workflow"
          value={text}
          onChange={({ target }) => updateQueryParams({ text: target.value })}
        />
        <div className="chips" role="group" aria-label="State">
          {STATE_FILTERS.map(([name, title]) => (
            <button
              key={name}
              aria-pressed={state === name}
              onClick={() => updateQueryParams({ state: state === name ? undefined : name })}
            >
              <span className={`status is-${name}`}>
                <i aria-hidden="true" />
                {title}
              </span>
            </button>
          ))}
        </div>
      </div>
      <ProblemNote problem={error} />
      {!rows.length && !isLoading && !(isFiltered && hasMore) && !error ? (
        <Empty title={isFiltered ? "No schedule fits" : "Nothing runs on a schedule yet"}>
          {isFiltered ? (
            <a href={href(["triggers"])}>Show all schedules</a>
          ) : (
            <IfPermitted may="workflows:write">
              <a href={href(["triggers"], { new: "1" })}>Make one</a>: it starts a workflow each night, every
              two weeks, at listed times, or for each message.
            </IfPermitted>
          )}
        </Empty>
      ) : (
        <Table
          label="Schedules"
          className="schedules"
          rows={rows}
          id={idOf}
          onOpen={({ name }) => go(["triggers", name])}
          onView={isFiltered ? viewAll : onView}
          head={
            <>
              <span role="columnheader">Schedule</span>
              <span role="columnheader">Workflow</span>
              <span role="columnheader">When</span>
              <span role="columnheader">Next</span>
              <span role="columnheader">Last run</span>
              <span role="columnheader">State</span>
            </>
          }
          cells={(row) => {
            const { name, definition, next, last_run: last, paused, trigger } = row
            const [following] = next
            const state = stateOf(row)
            return (
              <>
                <span role="gridcell">
                  <a className="strong" href={href(["triggers", name])}>
                    {name}
                  </a>
                </span>
                <span role="gridcell">{targetWorkflow(definition)}</span>
                <span role="gridcell" title={row.in_words}>
                  {row.in_words}
                </span>
                <span role="gridcell" title={following?.closed ?? following?.time}>
                  {trigger ? (
                    <>
                      {formatRate(trigger.rate_per_s)}
                      {trigger.behind !== null && `, ${count(trigger.behind)} behind`}
                    </>
                  ) : following ? (
                    <>
                      {shortTime(following.time)}{" "}
                      <small>
                        {paused
                          ? "paused"
                          : following.closed
                            ? "closed"
                            : formatTimeUntil(following.time, now)}
                      </small>
                    </>
                  ) : (
                    "–"
                  )}
                </span>
                <span role="gridcell">
                  {last ? (
                    <>
                      <OutcomeBadge outcome={outcomeOf(last, row.running)} />{" "}
                      <small>{shortTime(last.time)}</small>
                    </>
                  ) : (
                    "–"
                  )}
                </span>
                <span role="gridcell" title={state?.[2]}>
                  {state && (
                    <span className={`status is-${state[0]}`}>
                      <i aria-hidden="true" />
                      {state[1]}
                    </span>
                  )}
                </span>
              </>
            )
          }}
        />
      )}
      {isFiltered && hasMore ? (
        <footer className="count" role="status">
          {pluralize(rows.length, "schedule")} so far, of {count(known.length)} looked at…
        </footer>
      ) : (
        <Count of="schedule" rows={rows.length} hasMore={hasMore} first="first" />
      )}
    </div>
  )
}
