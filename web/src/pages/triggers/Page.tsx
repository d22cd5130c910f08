/** The Triggers page: lists every webhook, schedule, event trigger and message trigger, with its latest result. */

import { Plus, Zap } from "lucide-react"
import { lazy, Suspense, useCallback, useEffect, useMemo } from "react"
import type { Page } from ".."
import { count, ms, pluralize } from "../../format"
import { useNow } from "../../live"
import { Empty, ProblemNote } from "../../components/basics"
import { clockZoneOf, TriggerTime } from "./schedules/TriggerTime"
import { useRows } from "../../components/pagination"
import { Count, Table } from "../../components/Table"
import { go, href, updateQueryParams, useRoute } from "../../route"
import { IfPermitted, usePermission } from "../../session"
import { TRIGGER_KINDS, type TriggerKind, triggerKindOf } from "../../triggers/useWorkflowTriggers"
import { formatTimeUntil } from "./schedules/dates"
import { OutcomeBadge } from "./schedules/outcomes"
import { type Outcome, OUTCOME_LABELS, outcomeOf, type Schedule, targetWorkflow } from "./schedules/types"
import { TRIGGER_STATUS_CLASSES, TRIGGER_STATUS_LABELS, formatRate } from "./message-triggers/types"
import { containsText } from "../../components/textSearch"
import "./page.css"

export const page: Page = {
  place: 12,
  section: "Build",
  route: "triggers",
  title: "Triggers",
  keywords: "webhooks schedules cron events messages queue consumer",
  key: "s",
  icon: Zap,
  may: "executions:read",
}

const TriggerPage = lazy(() => import("./TriggerPage"))

export default function TriggersPage({ id }: { id?: string }) {
  const { query } = useRoute()
  const mayWrite = usePermission("workflows:write")
  const isEditing = mayWrite && !!(query.get("edit") || query.get("new"))
  if (!id && !(isEditing && query.get("new"))) return <Triggers />
  return (
    <Suspense>
      <TriggerPage name={id} isEditing={isEditing} />
    </Suspense>
  )
}

interface Row extends Schedule {
  id: string
  kind: TriggerKind
}

const TRIGGERS = (response: Record<string, unknown>) =>
  (response.items as Schedule[]).map((one): Row => ({
    ...one,
    id: one.name,
    kind: triggerKindOf(one.definition.when),
  }))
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
      failures > 0 ||
      (!!trigger && (TRIGGER_STATUS_CLASSES[trigger.state] === "failed" || !!trigger.warnings?.length)),
  ],
  ["missed", "missed", isMissed],
]

/** Return the most important status to show next to the result of the last run. */
function stateOf(row: Row): [look: string, text: string, more?: string] | undefined {
  const { paused, at_risk, failures, running, waiting, trigger } = row
  const other = withoutRun(row)
  if (paused) return ["paused", "paused", paused.reason]
  if (trigger && trigger.state !== "reading")
    return [TRIGGER_STATUS_CLASSES[trigger.state], TRIGGER_STATUS_LABELS[trigger.state], trigger.why]
  if (trigger?.warnings?.length) return ["failed", "may have lost messages", trigger.warnings[0]]
  if (at_risk) return ["waiting", "at risk", at_risk]
  if (failures > 1) return ["failed", `${failures} failures`]
  if (trigger)
    return trigger.refused ? ["waiting", `${count(trigger.refused)} rejected`] : ["completed", "reading"]
  if (other)
    return [
      other.what,
      `${(other.count ?? 1) > 1 ? `${other.count} ` : ""}${OUTCOME_LABELS[other.what as Outcome]}`,
      other.reason,
    ]
  if (running.length > 1) return ["running", `${running.length} running`]
  return waiting ? ["queued", `${waiting} queued`] : undefined
}

const CreateButtons = () => (
  <IfPermitted may="workflows:write">
    <a className="button" href={href(["triggers"], { new: "choose" })}>
      Other trigger types
    </a>
    <a className="button" href={href(["triggers"], { new: "1" })}>
      <Plus size={14} aria-hidden="true" /> Create schedule
    </a>
    <a className="button primary" href={href(["triggers"], { new: "webhook" })}>
      <Plus size={14} aria-hidden="true" /> Create webhook
    </a>
  </IfPermitted>
)

function Triggers() {
  const { query } = useRoute()
  const [text, kind, state] = ["text", "kind", "state"].map((name) => query.get(name) ?? "")
  const { rows: known, isLoading, hasMore, error, onView } = useRows("/v1/schedules", TRIGGERS)
  const now = useNow(5000)
  const rows = useMemo(() => {
    return known.filter(
      (row) =>
        containsText(`${row.name} ${targetWorkflow(row.definition)}`, text) &&
        (!kind || row.kind === kind) &&
        (STATE_FILTERS.find(([look]) => look === state)?.[2](row) ?? true),
    )
  }, [known, text, kind, state])
  const isFiltered = !!(text || kind || state)
  const viewAll = useCallback(() => onView(0, Infinity), [onView]) // a match can be on any page
  useEffect(() => {
    if (isFiltered) viewAll()
  }, [isFiltered, viewAll])
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Triggers</h1>
        <div className="actions">
          <a className="button" href={href(["calendars"])}>
            Calendars
          </a>
          <CreateButtons />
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
        <select
          aria-label="Filter by type"
          value={kind}
          onChange={({ target }) => updateQueryParams({ kind: target.value })}
        >
          <option value="">All types</option>
          {Object.entries(TRIGGER_KINDS).map(([name, { label }]) => (
            <option key={name} value={name}>
              {label}s
            </option>
          ))}
        </select>
        <div className="chips" role="group" aria-label="Filter by status">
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
        <Empty title={isFiltered ? "No triggers match your filters" : "No triggers yet"}>
          {isFiltered ? (
            <a className="button" href={href(["triggers"])}>
              Clear filters
            </a>
          ) : (
            <>
              <p>
                A trigger starts a workflow automatically: on an HTTP request, on a schedule, or for each
                event or message.
              </p>
              <IfPermitted may="workflows:write">
                <a className="button primary" href={href(["triggers"], { new: "choose" })}>
                  Create your first trigger
                </a>
              </IfPermitted>
            </>
          )}
        </Empty>
      ) : (
        <Table
          label="Triggers"
          className="triggers"
          rowHeight={46}
          rows={rows}
          id={idOf}
          onOpen={({ name }) => go(["triggers", name])}
          onView={isFiltered ? viewAll : onView}
          head={
            <>
              <span role="columnheader">Name</span>
              <span role="columnheader">Type</span>
              <span role="columnheader">Workflow</span>
              <span role="columnheader">Starts</span>
              <span role="columnheader">Next run</span>
              <span role="columnheader">Last run</span>
              <span role="columnheader">Status</span>
            </>
          }
          cells={(row) => {
            const { name, definition, next, last_run: last, paused, trigger } = row
            const [following] = next
            const state = stateOf(row)
            const { label, icon: Icon } = TRIGGER_KINDS[row.kind]
            return (
              <>
                <span role="gridcell">
                  <a className="strong" href={href(["triggers", name])}>
                    {name}
                  </a>
                </span>
                <span role="gridcell" className="trigger-kind">
                  <Icon size={14} aria-hidden="true" /> {label}
                </span>
                <span role="gridcell">{targetWorkflow(definition)}</span>
                <span role="gridcell" className="starts" title={row.in_words}>
                  {row.in_words}
                </span>
                <span role="gridcell" title={following?.closed}>
                  {trigger ? (
                    <>
                      {formatRate(trigger.rate_per_s)}
                      {trigger.behind !== null && `, lag ${count(trigger.behind)}`}
                    </>
                  ) : following ? (
                    <>
                      <TriggerTime time={following.time} zone={clockZoneOf(row)} />{" "}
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
                      <small>
                        <TriggerTime time={last.time} zone={clockZoneOf(row)} />
                      </small>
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
          Searching… {pluralize(rows.length, "trigger")} found in the first {count(known.length)}.
        </footer>
      ) : (
        <Count of="trigger" rows={rows.length} hasMore={hasMore} first="first" />
      )}
    </div>
  )
}
