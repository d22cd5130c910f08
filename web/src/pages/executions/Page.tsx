/** The list of executions, with filters and bulk actions. */

import { Bookmark, CircleGauge as Gauge, Plus, X } from "lucide-react"
import { useCallback, useEffect, useMemo, useRef, useState } from "react"
import type { Page } from ".."
import type { Status, ExecutionSummary } from "../../api"
import { ago, brief, count, duration, executionDuration, formatUtcTime, ms, pendingStart } from "../../format"
import { useNow, useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { ShowButton, RevealScope } from "../../masks/RevealScope"
import { ExecutionBarChart, type Statistics, sum } from "../../components/ExecutionBarChart"
import { Empty, ExecutionId, ProblemNote, StatusMark } from "../../components/basics"
import { FilterField } from "../../components/fields/FilterField"
import { Count, Table } from "../../components/Table"
import { go, href, updateQueryParams, useRoute } from "../../route"
import { IfPermitted, usePermission } from "../../session"
import { ExampleList } from "../editor/steps/ExampleList"
import { BulkActions } from "./bulk/BulkActions"
import { ExecutionPage } from "./Execution"
import { saveFilter, savedFilters } from "./savedFilters"
import { useExecutionRows } from "./useExecutionRows"
import "./page.css"

export const page: Page = {
  place: 20,
  section: "Operate",
  title: "Executions",
  keywords: "runs history logs failures",
  key: "e",
  icon: Gauge,
  may: "executions:read",
}

export default ({ id }: { id?: string }) => (
  <RevealScope key={id}>{id ? <ExecutionPage id={id} /> : <ExecutionsPage />}</RevealScope>
)

const STATUSES: Status[] = [
  "running",
  "waiting",
  "queued",
  "paused",
  "failed",
  "completed",
  "cancelling",
  "cancelled",
  "terminated",
]
const FIELDS = ["text", "status", "workflow", "tag"] as const
const TIMES = {
  "15m": [900, "Last 15 minutes"],
  "1h": [3600, "Last hour"],
  "24h": [86_400, "Last 24 hours"],
  "7d": [604_800, "Last 7 days"],
} as const
const isTime = (name: string | null): name is keyof typeof TIMES => !!name && name in TIMES

function ExecutionsPage() {
  const { query } = useRoute()
  const text = useMemo(() => {
    const known = new URLSearchParams()
    for (const field of FIELDS) if (query.get(field)) known.set(field, query.get(field)!)
    return known.toString()
  }, [query])
  const time = query.get("time")
  const age_s = isTime(time) ? TIMES[time][0] : undefined
  const { rows, isLoading, hasMore, error, onView } = useExecutionRows(text, age_s)
  const isFiltered = !!text || !!age_s
  const [selected, setSelected] = useState<ReadonlySet<string>>(new Set())
  const lastSelected = useRef<string>(undefined)
  // Otherwise, rows that a filter hides would come back selected.
  useEffect(() => {
    setSelected(new Set())
    lastSelected.current = undefined
  }, [text, age_s])
  const now = useNow(1000)
  const canOperate = usePermission("executions:operate")

  const toggleSelection = useCallback(
    (row: ExecutionSummary, isRange: boolean) => {
      const next = new Set(selected)
      const [a, b] = [lastSelected.current, row.id].map((id) => rows.findIndex((other) => other.id === id))
      if (isRange && a >= 0) for (const { id } of rows.slice(Math.min(a, b), Math.max(a, b) + 1)) next.add(id)
      else if (!next.delete(row.id)) next.add(row.id)
      lastSelected.current = row.id
      setSelected(next)
    },
    [selected, rows],
  )
  const selectedRows = useMemo(() => rows.filter(({ id }) => selected.has(id)), [rows, selected])
  const isAllSelected = rows.length > 0 && selectedRows.length === rows.length
  const set = (field: string, value: string) => updateQueryParams({ [field]: value })
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Executions</h1>
        <LastHour workflow={query.get("workflow")} />
        <div className="actions">
          <ShowButton all="executions" />
          <IfPermitted may="executions:start">
            <a className="button primary" href={href(["workflows"])}>
              <Plus size={14} aria-hidden="true" /> Start workflow
            </a>
          </IfPermitted>
        </div>
      </header>
      <div className="filters">
        <FilterField
          name="text"
          value={query.get("text")}
          hint="Find business key, ID, error or tag"
          onSet={set}
        />
        <FilterField name="workflow" value={query.get("workflow")} hint="Workflow ID" onSet={set} />
        <FilterField name="tag" value={query.get("tag")} hint="tag:value" onSet={set} />
        <select
          aria-label="Time range"
          value={query.get("time") ?? ""}
          onChange={(event) => set("time", event.target.value)}
        >
          <option value="">Any time</option>
          {Object.entries(TIMES).map(([name, [, title]]) => (
            <option key={name} value={name}>
              {title}
            </option>
          ))}
        </select>
        <SavedFilters query={query.toString()} />
      </div>
      <div className="filters">
        <div className="chips" role="group" aria-label="Status">
          {STATUSES.map((status) => (
            <button
              key={status}
              aria-pressed={query.get("status") === status}
              onClick={() => set("status", query.get("status") === status ? "" : status)}
            >
              <StatusMark status={status} />
            </button>
          ))}
        </div>
      </div>
      <ProblemNote problem={error} />
      {canOperate && <BulkActions rows={selectedRows} onClear={() => setSelected(new Set())} />}
      {!rows.length && !isLoading && !error ? (
        <Empty title={isFiltered ? "No executions match these filters" : "No executions yet"}>
          {isFiltered ? (
            <a className="button" href={href(["executions"])}>
              Clear filters
            </a>
          ) : (
            <>
              <p>Each run of a workflow appears here as an execution.</p>
              <div className="actions">
                <a className="button" href={href(["workflows"])}>
                  View workflows
                </a>
                <IfPermitted may="workflows:write">
                  <a className="button primary" href={href(["editor"], { draft: "new" })}>
                    Create workflow
                  </a>
                </IfPermitted>
              </div>
              <ExampleList />
            </>
          )}
        </Empty>
      ) : (
        <Table
          label="Executions"
          className="executions"
          rows={rows}
          id={rowId}
          onOpen={({ id }) => go(["executions", id])}
          marked={selected}
          onMark={toggleSelection}
          onView={onView}
          head={
            <>
              <span role="columnheader">
                <input
                  type="checkbox"
                  aria-label="Select all loaded executions"
                  checked={isAllSelected}
                  onChange={() => setSelected(new Set(isAllSelected ? [] : rows.map(rowId)))}
                />
              </span>
              <span role="columnheader">Status</span>
              <span role="columnheader">Workflow</span>
              <span role="columnheader">Business key</span>
              <span role="columnheader">Execution</span>
              <span role="columnheader">Steps</span>
              <span role="columnheader">Started</span>
              <span role="columnheader">Duration</span>
              <span role="columnheader">Tags and error</span>
            </>
          }
          cells={(row) => (
            <>
              <span role="gridcell">
                <input
                  type="checkbox"
                  aria-label={`Select ${row.id}`}
                  checked={selected.has(row.id)}
                  onChange={(event) => toggleSelection(row, (event.nativeEvent as MouseEvent).shiftKey)}
                />
              </span>
              <span role="gridcell">
                <StatusMark status={row.status} />
              </span>
              <span role="gridcell" className="strong">
                {row.workflow_id || <em>unnamed</em>}
              </span>
              <span role="gridcell" title={row.business_key}>
                <Masked text={row.business_key} />
              </span>
              <span role="gridcell">
                <ExecutionId id={row.id} href={href(["executions", row.id])} />
              </span>
              <span
                role="gridcell"
                className="progress"
                title={isCompleted(row) ? "All steps are completed or skipped" : "Finished steps"}
              >
                <meter
                  min={0}
                  max={row.steps_total || 1}
                  value={isCompleted(row) ? row.steps_total || 1 : row.steps_done}
                  aria-label="Finished steps"
                />
                {isCompleted(row) ? row.steps_total : `${row.steps_done}/${row.steps_total}`}
              </span>
              <span role="gridcell" title={formatUtcTime(pendingStart(row, now) ?? row.created_at)}>
                {pendingStart(row, now)
                  ? `in ${duration(ms(row.starts_at!) - now)}`
                  : ago(row.created_at, now)}
              </span>
              <span role="gridcell" className="figure">
                {!pendingStart(row, now) && executionDuration(row, now)}
              </span>
              <span role="gridcell" className="rest">
                {Object.entries(row.tags).map(([name, value]) => (
                  <span key={name} className="tag">
                    {name}:{value}
                  </span>
                ))}
                {row.error_message && (
                  <span className="bad" title={row.error_message}>
                    <Masked text={brief(row.error_message, 200)} />
                  </span>
                )}
              </span>
            </>
          )}
        />
      )}
      <Count of="execution" rows={rows.length} hasMore={hasMore} first="newest" />
    </div>
  )
}

/** A completed execution shows full progress, although skipped steps and loop bodies have no result of their own. */
const isCompleted = ({ status }: ExecutionSummary) => status === "completed"

const rowId = (row: ExecutionSummary) => row.id

function LastHour({ workflow }: { workflow: string | null }) {
  const filter = workflow ? `&workflow=${encodeURIComponent(workflow)}` : ""
  const { data } = useQuery<Statistics>(`/v1/statistics?window_s=3600&parts=60${filter}`, { gap_ms: 3000 })
  if (!data) return null
  return (
    <div className="hour">
      <span className="hint">
        Last hour: <b>{count(sum(data.accepted))}</b> started,{" "}
        <b className={sum(data.failed) ? "bad" : ""}>{count(sum(data.failed))}</b> failed
      </span>
      <ExecutionBarChart
        statistics={data}
        label="Started and failed executions in each minute of the last hour"
      />
    </div>
  )
}

// --- saved filters ---------------------------------------------------------------------------------------------

function SavedFilters({ query }: { query: string }) {
  const [saved, setSaved] = useState(savedFilters)
  const isKnown = Object.values(saved).includes(query)
  return (
    <div className="saved" role="group" aria-label="Saved filters">
      {Object.entries(saved).map(([name, savedQuery]) => (
        <span key={name} className={`tag ${savedQuery === query ? "current" : ""}`}>
          <a href={href(["executions"], new URLSearchParams(savedQuery))}>{name}</a>
          <button
            className="icon quiet"
            aria-label={`Delete filter ${name}`}
            onClick={() => setSaved(saveFilter(name, undefined))}
          >
            <X size={11} />
          </button>
        </span>
      ))}
      {query && !isKnown && (
        <form
          onSubmit={(event) => {
            event.preventDefault()
            const name = String(new FormData(event.currentTarget).get("name")).trim()
            if (name) setSaved(saveFilter(name, query))
          }}
        >
          <Bookmark size={13} aria-hidden="true" />
          <input name="name" placeholder="Save filter as…" aria-label="Save this filter as" maxLength={40} />
        </form>
      )}
    </div>
  )
}
