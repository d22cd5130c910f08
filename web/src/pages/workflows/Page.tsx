/** The list of registered workflows, with their statistics for the last 24 hours. */

import { FolderOpen, Pencil, Play, Plus, Workflow as Flow } from "lucide-react"
import { useCallback, useEffect, useMemo, useRef, useState } from "react"
import type { Page } from ".."
import { type Workflow } from "../../api"
import { useDraftServices, useDrafts } from "../../drafts/userDrafts"
import { DraftList } from "../../drafts/DraftList"
import { count, duration, formatTime } from "../../format"
import { WORKFLOW_FILE_TYPES, openInEditor } from "../../components/workflowFiles"
import { useQuery } from "../../live"
import { Empty, ProblemNote } from "../../components/basics"
import type { Statistics } from "../../components/ExecutionBarChart"
import { listOf, useAllRows, useRows } from "../../components/pagination"
import { Count, Table } from "../../components/Table"
import { go, href } from "../../route"
import { IfPermitted } from "../../session"
import type { TemplateOrigin } from "../../templates/types"
import { ExampleList } from "../editor/steps/ExampleList"
import { StartLiveDialog } from "../../components/StartDialog"
import { WorkflowPage } from "./Workflow"
import { containsText } from "../../components/textSearch"
import "./page.css"

export const page: Page = {
  place: 10,
  section: "Build",
  title: "Workflows",
  keywords: "definitions versions releases canary",
  key: "w",
  icon: Flow,
  may: "workflows:read",
}

export default ({ id }: { id?: string }) => (id ? <WorkflowPage key={id} id={id} /> : <WorkflowsPage />)

const WORKFLOWS = listOf<Workflow>("workflows")
const ORIGINS = listOf<TemplateOrigin>("items")
const idOf = ({ id }: Workflow) => id

function WorkflowsPage() {
  const { rows: known, isLoading, hasMore, error, onView } = useRows("/v1/workflows", WORKFLOWS)
  const { data: recentStatistics } = useQuery<Statistics>("/v1/statistics?window_s=86400&parts=1", {
    gap_ms: 5000,
  })
  const { rows: fromTemplates } = useAllRows("/v1/workflows:from-templates", ORIGINS)
  const origins = useMemo(() => new Map(fromTemplates.map((one) => [one.id, one])), [fromTemplates])
  const [text, setText] = useState("")
  const file = useRef<HTMLInputElement>(null)
  const [starting, setStarting] = useState<string>()
  const statisticsById = useMemo(
    () => new Map(recentStatistics?.workflows.map((one) => [one.workflow_id, one])),
    [recentStatistics],
  )
  const rows = useMemo(
    () => known.filter(({ id, name }) => containsText(`${id} ${name}`, text)),
    [known, text],
  )
  const viewAll = useCallback(() => onView(0, Infinity), [onView]) // A search must load every page.
  useEffect(() => {
    if (text.trim()) viewAll()
  }, [text, viewAll])
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Workflows</h1>
        <IfPermitted may="workflows:write">
          <div className="actions">
            <input
              ref={file}
              type="file"
              hidden
              accept={WORKFLOW_FILE_TYPES}
              onChange={({ target }) => target.files?.[0] && openInEditor(target.files[0])}
            />
            <button onClick={() => file.current?.click()}>
              <FolderOpen size={14} aria-hidden="true" /> Import…
            </button>
            <a className="button primary" href={href(["editor"], { draft: "new" })}>
              <Plus size={14} aria-hidden="true" /> New workflow
            </a>
          </div>
        </IfPermitted>
      </header>
      <OwnDrafts />
      <div className="filters">
        <input
          type="search"
          data-filter=""
          placeholder="Filter by name"
          aria-label="Filter by name"
          value={text}
          onChange={(event) => setText(event.target.value)}
        />
      </div>
      <ProblemNote problem={error} />
      {!rows.length && !isLoading && !(text && hasMore) && !error ? (
        <Empty title={text ? "No workflows match this filter" : "No workflows yet"}>
          {text ? (
            <button onClick={() => setText("")}>Clear filters</button>
          ) : (
            <>
              <p>A workflow is a graph of steps that the cluster runs for you.</p>
              <div className="actions">
                <a className="button" href={href(["templates"])}>
                  Browse templates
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
          label="Workflows"
          className="workflows"
          rows={rows}
          id={idOf}
          onOpen={({ id }) => go(["workflows", id])}
          onView={text.trim() ? viewAll : onView}
          head={
            <>
              <span role="columnheader">Workflow</span>
              <span role="columnheader">Version</span>
              <span role="columnheader">Steps</span>
              <span role="columnheader">Ended (24 h)</span>
              <span role="columnheader">Success rate</span>
              <span role="columnheader" title="Median duration of completed executions">
                Median
              </span>
              <span role="columnheader" title="95th percentile of the duration of completed executions">
                p95
              </span>
              <span role="columnheader">Updated</span>
              <span role="columnheader">
                <span className="unseen">Actions</span>
              </span>
            </>
          }
          cells={(row) => {
            const one = statisticsById.get(row.id)
            const ended = one ? one.completed + one.failed : 0
            const share = ended ? one!.completed / ended : 0
            return (
              <>
                <span role="gridcell">
                  <a className="strong" href={href(["workflows", row.id])}>
                    {row.id}
                  </a>{" "}
                  <OriginCell of={origins.get(row.id)} />
                  {row.name !== row.id && <em>{row.name}</em>}
                </span>
                <span role="gridcell" className="figure">
                  <VersionCell row={row} />
                </span>
                <span role="gridcell" className="figure">
                  {row.steps_total}
                </span>
                <span role="gridcell" className="figure">
                  {one ? count(ended + one.others) : "–"}
                </span>
                <span role="gridcell" className="progress">
                  {ended ? (
                    <>
                      <meter min={0} max={1} low={0.95} optimum={1} value={share} aria-label="Success rate" />
                      {share === 1 ? "100" : (share * 100).toFixed(1)} %
                    </>
                  ) : (
                    "–"
                  )}
                </span>
                <span role="gridcell" className="figure">
                  {one?.completed ? duration(one.p50_s * 1000) : "–"}
                </span>
                <span role="gridcell" className="figure">
                  {one?.completed ? duration(one.p95_s * 1000) : "–"}
                </span>
                <span role="gridcell">{formatTime(row.created_at)}</span>
                <span role="gridcell" className="line">
                  <IfPermitted may="executions:start">
                    <button
                      className="icon quiet"
                      aria-label={`Start ${row.id}`}
                      title="Start"
                      onClick={() => setStarting(row.id)}
                    >
                      <Play size={14} />
                    </button>
                  </IfPermitted>
                  <IfPermitted may="workflows:write">
                    <a
                      className="button icon quiet"
                      aria-label={`Edit ${row.id}`}
                      title="Edit"
                      href={href(["editor", row.id])}
                    >
                      <Pencil size={13} />
                    </a>
                  </IfPermitted>
                </span>
              </>
            )
          }}
        />
      )}
      <Count of="workflow" rows={rows.length} hasMore={hasMore} first="first" />
      {starting && <StartLiveDialog id={starting} onClose={() => setStarting(undefined)} />}
    </div>
  )
}

const OriginCell = ({ of }: { of: TemplateOrigin | undefined }) =>
  of?.withdrawn ? (
    <span className="bad" title={of.withdrawn}>
      template withdrawn: {of.withdrawn}{" "}
    </span>
  ) : (
    of?.state === "newer" && (
      <>
        <span className="tag">template update</span>{" "}
      </>
    )
  )

function VersionCell({ row }: { row: Workflow }) {
  const { version, live_version, newest_version = version, releasing_version } = row
  return (
    <>
      {version}{" "}
      {releasing_version ? (
        <span className="tag standing is-being_released">releasing {releasing_version}</span>
      ) : live_version === null ? (
        <span className="tag standing is-staged">staged</span>
      ) : (
        newest_version > version && <span className="tag">{newest_version} is not live</span>
      )}
    </>
  )
}

function OwnDrafts() {
  const draftServices = useDraftServices()
  const drafts = useDrafts(draftServices)
  if (!drafts.length) return null
  return (
    <section className="own-drafts">
      <h2>Your drafts</h2>
      <DraftList draftServices={draftServices} drafts={drafts} />
    </section>
  )
}
