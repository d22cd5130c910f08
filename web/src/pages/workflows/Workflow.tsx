/** The page of one workflow: its graph, versions and diffs, labels, release and statistics. */

import { ChartColumn, History, Pencil, Play, Rocket, Trash2, Zap } from "lucide-react"
import { lazy, Suspense, useEffect, useMemo, useState } from "react"
import { apiPath, type ExecutionSummary, type Workflow } from "../../api"
import { ago, brief, duration, ms } from "../../format"
import { functionStepOf, withHandlerSteps } from "../../code/source"
import { SourceView } from "../../code/SourceView"
import { Changes } from "../../components/diff/Changes"
import { Findings, stepMarkersOf, StepFindings } from "../../components/Findings"
import { useValidation } from "../../components/useValidation"
import { Canvas } from "../../graph/Canvas"
import { useTriggerBoxes } from "../../graph/useTriggerBoxes"
import { usePolling, useNow, useQuery } from "../../live"
import { ExecutionBarChart, type Statistics, sum } from "../../components/ExecutionBarChart"
import { Empty, ExecutionId, Fact, ProblemNote, StatusMark, Tabs } from "../../components/basics"
import { DeleteDialog } from "../../components/DeleteDialog"
import { JsonView } from "../../components/JsonView"
import { go, href, updateQueryParams, useRoute } from "../../route"
import { IfPermitted, usePermission } from "../../session"
import { diffDefinitions, edgeKey, diffStepStyle, summarizeDiff } from "../../components/diff/definitionDiff"
import { StartDialog } from "../../components/StartDialog"
import { labelOf, type Labels, LIVE, runningRelease, versionUrl } from "../../releases/labels"
import { useAllVersions, type Versions, versionsUrl } from "../../releases/PinField"
import {
  LabelList,
  MoveList,
  VersionStatusTag,
  type VersionUsage,
  VersionUsageList,
  VersionList,
} from "./Lists"
import { MigrateDialog, MigrationDialog, MigrationList } from "./Migrations"
import { type LabelAction, LabelActionDialog } from "./LabelActionDialog"
import { ReleaseCard } from "./ReleaseCard"
import { ReplayDialog } from "./ReplayDialog"
import type { OptimizerState } from "./optimizer/types"
import { dataFlowStyles, type DataFlow, DataFlowTable } from "./DataFlowTable"

const MadeFrom = lazy(() => import("./TemplateNotice"))
const Suggestions = lazy(() => import("./optimizer/Suggestions"))

export function WorkflowPage({ id }: { id: string }) {
  const { query } = useRoute()
  const version = query.get("version") ?? ""
  const against = query.get("against") ?? ""
  const step = query.get("step") ?? undefined
  const migration = query.get("migration")
  const path = apiPath("workflows", id)
  const { data, error } = useQuery<Workflow>(versionUrl(id, version), {
    gap_ms: version ? 2000 : 500,
  })
  // Show the previous version while the next one loads, to preserve the scroll position and the focus.
  const [last, setLast] = useState(data)
  if (data && data !== last) setLast(data)
  const workflow = data ?? (error ? undefined : last)
  const { data: older } = useQuery<Workflow>(against ? versionUrl(id, against) : null, { live: false })
  const { data: versions } = useQuery<Versions>(versionsUrl(id))
  const { data: known, error: labelsError, reload } = useQuery<Labels>(`${path}/labels`)
  const { data: usage } = useQuery<VersionUsage>(`${path}/use`, { gap_ms: 2000 })
  const [dialog, setDialog] = useState<"start" | "delete" | "migrate" | "replay">()
  const isForPaused = query.get("migrate") === "paused" // Set by links from the home page.
  const isMigrating = dialog === "migrate" || isForPaused
  const triggers = useTriggerBoxes(id)
  const [labelAction, setLabelAction] = useState<LabelAction>()
  const choices = useAllVersions(labelAction || isMigrating ? id : null) ?? versions?.versions
  const isReleasing = !!known && !!runningRelease(known)
  usePolling(reload, 3000, isReleasing) // Refreshes the release's wait reason.
  const hasTabs = usePermission("executions:read")
  const tab = hasTabs && query.get("tab") === "suggestions" ? "suggestions" : "versions"
  const suggested = useQuery<OptimizerState>(hasTabs && workflow ? `${path}/suggestions` : null, {
    gap_ms: tab === "suggestions" ? 500 : 5000,
  })
  const toRelease = Number(query.get("release")) // Set by links from the editor.
  useEffect(() => {
    if (!toRelease) return
    setLabelAction({ verb: "release", label: LIVE, version: toRelease })
    updateQueryParams({ release: undefined })
  }, [toRelease])
  const definition = useMemo(() => workflow?.workflow, [workflow?.hash])
  const verdict = useValidation(definition)
  const stepMarkers = useMemo(() => stepMarkersOf(verdict), [verdict])
  const changed = useMemo(
    () =>
      definition && older?.workflow && against ? diffDefinitions(older.workflow, definition) : undefined,
    [against, definition, older],
  )
  const shown = useMemo(
    () => definition && withHandlerSteps(changed?.union ?? definition),
    [changed, definition],
  )
  const { data: dataFlow } = useQuery<DataFlow>(
    workflow ? `${path}/data?version=${workflow.version}` : null,
    { gap_ms: 5000 },
  )
  const only = query.get("class") ?? ""
  const flowStyles = useMemo(
    () => (dataFlow?.classes.length && !changed ? dataFlowStyles(dataFlow, only) : undefined),
    [dataFlow, only, changed],
  )
  if (!workflow || !definition || !shown)
    return error?.status === 404 ? (
      version && known ? (
        <Empty title={`${id} has no version ${version}`}>
          <a href={href(["workflows", id])}>View all versions</a>
        </Empty>
      ) : (
        <Empty title={`Workflow ${id} not found`}>
          <a href={href(["workflows"])}>View all workflows</a>
        </Empty>
      )
    ) : (
      <ProblemNote problem={error} />
    )
  const node = shown.nodes?.find((one) => one.id === step)
  const isCode = !!functionStepOf(definition)
  const isLive = workflow.version === workflow.live_version
  const hasOthers = !!versions && versions.versions.length > 1
  const release = known && releaseShown(known, version)
  const experiment = tab === "suggestions" && suggested.data?.trying // The experiment has the more specific wait reason.
  const open = suggested.data?.suggestions.length
  return (
    <div className={`page execution workflow ${tab === "versions" ? "fixed" : ""}`}>
      <header className="top">
        <div>
          <a className="crumb" href={href(["workflows"])}>
            Workflows
          </a>
          <h1>{id}</h1>
          {workflow.name && workflow.name !== id && <em>{workflow.name}</em>}
          <span className="tag">version {workflow.version}</span>
          <VersionStatusTag known={known} version={workflow} />
        </div>
        <div className="actions">
          <IfPermitted may="executions:read">
            <a className="button quiet" href={href(["analytics"], { workflow: id })}>
              <ChartColumn size={14} aria-hidden="true" /> Analytics
            </a>
            <button className="quiet" onClick={() => setDialog("replay")}>
              <History size={14} aria-hidden="true" /> Replay recent executions
            </button>
          </IfPermitted>
          <IfPermitted may="workflows:write">
            <button className="quiet" aria-label="Delete workflow" onClick={() => setDialog("delete")}>
              <Trash2 size={14} aria-hidden="true" />
            </button>
            {!isCode && (
              <a className="button" href={href(["editor", id], { version })}>
                <Pencil size={13} aria-hidden="true" /> Edit
              </a>
            )}
            {known && !isReleasing && (hasOthers || !labelOf(known)) && (
              <button
                onClick={() =>
                  setLabelAction({
                    verb: "release",
                    label: LIVE,
                    version: isLive ? undefined : workflow.version,
                  })
                }
              >
                <Rocket size={14} aria-hidden="true" /> Release…
              </button>
            )}
          </IfPermitted>
          <IfPermitted may="executions:start">
            <button className="primary" onClick={() => setDialog("start")}>
              <Play size={14} aria-hidden="true" /> Start…
            </button>
          </IfPermitted>
        </div>
      </header>
      {!!definition._template && (
        <Suspense>
          <MadeFrom id={id} known={known} openAction={setLabelAction} />
        </Suspense>
      )}
      <RecentStatistics id={id} />
      {/* A 409 means that some members do not support labels yet. */}
      {labelsError?.status !== 409 && <ProblemNote problem={labelsError} />}
      {release && (
        <ReleaseCard
          release={
            experiment && experiment.to_version === release.new.version
              ? { ...release, waits_for: experiment.waits_for }
              : release
          }
          moves={known.moves}
          openAction={setLabelAction}
        />
      )}
      {hasTabs && (
        <Tabs
          tabs={[
            ["versions", "Versions"],
            ["suggestions", <>Suggestions {!!open && <span className="tag">{open}</span>}</>],
          ]}
          chosen={tab}
          onChoose={(next) =>
            go(["workflows", id], { tab: next === "versions" ? "" : next }, { replace: true })
          }
          label="Workflow sections"
        />
      )}
      {tab === "suggestions" ? (
        <Suspense>
          <Suggestions id={id} stateQuery={suggested} known={known} />
        </Suspense>
      ) : (
        <div
          className="split"
          role={hasTabs ? "tabpanel" : undefined}
          aria-label={hasTabs ? "Graph and versions" : undefined}
        >
          <section className="stage" aria-label="Graph">
            <div className={isCode ? "canvas with-source" : "canvas"}>
              <Canvas
                key={`${workflow.version} ${against}`}
                definition={shown}
                triggers={triggers.boxes}
                actions={
                  <IfPermitted may="workflows:write">
                    <button onClick={triggers.add}>
                      <Zap size={14} aria-hidden="true" /> Add trigger
                    </button>
                  </IfPermitted>
                }
                chosen={step}
                onChoose={(next) => updateQueryParams({ step: next })}
                look={(one) => ({
                  ...(changed ? diffStepStyle(changed, one) : flowStyles?.look(one)),
                  ...stepMarkers.get(one),
                })}
                edgeClass={(edge) => changed?.edges.get(edgeKey(edge)) ?? flowStyles?.edgeClass(edge) ?? ""}
              />
              {isCode && (
                <SourceView
                  definition={definition}
                  chosen={changed?.steps.get(step!) === "removed" ? undefined : node?.location}
                />
              )}
            </div>
            {dataFlow && flowStyles && (
              <DataFlowTable
                way={dataFlow}
                only={only}
                onChoose={(name) => updateQueryParams({ class: name })}
              />
            )}
            {!changed && verdict && verdict.errors.length + verdict.warnings.length > 0 && (
              <div className="verdict" role="status" aria-label="Validation results">
                <Findings verdict={verdict} onChoose={(next) => updateQueryParams({ step: next })} />
              </div>
            )}
            {changed && (
              <div className="below">
                <div className="pane" tabIndex={0} role="region" aria-label="Changes">
                  <h3 aria-level={2}>
                    Version {against} → {workflow.version}: {summarizeDiff(changed)}
                  </h3>
                  <Changes of={changed} />
                </div>
              </div>
            )}
          </section>
          <aside className={`panel ${node ? "" : "beside"}`} aria-label="Labels and versions">
            {node ? (
              <>
                <header>
                  <h2>{node.id}</h2>
                  <button className="quiet" onClick={() => updateQueryParams({ step: undefined })}>
                    Back to versions
                  </button>
                </header>
                <p className="line hint">{node.type}</p>
                <StepFindings verdict={verdict} step={node.id} />
                <JsonView
                  value={{ ...node.data, ...(node.policy ? { policy: node.policy } : {}) }}
                  name="definition"
                  open={3}
                />
              </>
            ) : (
              <>
                {known && <LabelList known={known} shown={workflow.version} openAction={setLabelAction} />}
                <VersionList newest={versions} known={known} shown={workflow} against={against} />
                {usage && (
                  <VersionUsageList use={usage} onMove={hasOthers ? () => setDialog("migrate") : undefined} />
                )}
                <MigrationList id={id} />
                {known && <MoveList known={known} />}
                <RecentExecutions id={id} />
              </>
            )}
          </aside>
        </div>
      )}
      {dialog === "start" && data && (
        <StartDialog workflow={workflow} pin={version} onClose={() => setDialog(undefined)} />
      )}
      {labelAction && known && choices && (
        <LabelActionDialog
          {...labelAction}
          known={known}
          versions={choices}
          onClose={() => setLabelAction(undefined)}
        />
      )}
      {isMigrating && known && choices && usage && (
        <MigrateDialog
          known={known}
          versions={choices}
          use={usage}
          isCode={isCode}
          isForPaused={isForPaused}
          onClose={() => {
            setDialog(undefined)
            updateQueryParams({ migrate: undefined })
          }}
        />
      )}
      {dialog === "replay" && <ReplayDialog id={id} onClose={() => setDialog(undefined)} />}
      {triggers.dialog}
      {migration && <MigrationDialog id={id} migration={migration} />}
      {dialog === "delete" && (
        <DeleteDialog
          title={`Delete ${id}?`}
          path={path}
          done="Workflow deleted"
          button="Delete workflow"
          onDone={() => go(["workflows"])}
          onClose={() => setDialog(undefined)}
        >
          <p>This deletes all versions and labels of the workflow.</p>
        </DeleteDialog>
      )}
    </div>
  )
}

/**
 * Return the release to show. A finished release is shown for a day or until its label moves, and whenever its
 * version is selected.
 */
function releaseShown({ release, moves }: Labels, version: string) {
  if (!release?.ended_at || +version === release.new.version) return release
  const ended = ms(release.ended_at)
  const hasMoved = moves.some(({ label, at }) => label === release.label && ms(at) > ended)
  return hasMoved || Date.now() - ended > 86_400_000 ? null : release
}

function RecentStatistics({ id }: { id: string }) {
  const { data } = useQuery<Statistics>(
    `/v1/statistics?window_s=86400&parts=96&workflow=${encodeURIComponent(id)}`,
    { gap_ms: 5000 },
  )
  const one = data?.workflows[0]
  return (
    <div className="lately">
      <dl className="facts">
        <Fact name="Started (24 h)">{data ? sum(data.accepted) : "–"}</Fact>
        <Fact name="Success rate">
          {one && one.completed + one.failed
            ? `${((one.completed * 100) / (one.completed + one.failed)).toFixed(1)} %`
            : "–"}
        </Fact>
        <Fact name="Median duration (completed)">{one?.completed ? duration(one.p50_s * 1000) : "–"}</Fact>
        <Fact name="95th percentile">{one?.completed ? duration(one.p95_s * 1000) : "–"}</Fact>
        <Fact name="99th percentile">{one?.completed ? duration(one.p99_s * 1000) : "–"}</Fact>
      </dl>
      {data && <ExecutionBarChart statistics={data} label="Executions in the last 24 hours" />}
    </div>
  )
}

function RecentExecutions({ id }: { id: string }) {
  const { data } = useQuery<{ executions: ExecutionSummary[] }>(
    `/v1/executions?limit=12&workflow=${encodeURIComponent(id)}`,
  )
  const now = useNow(5000)
  return (
    <>
      <h2 className="next">
        Recent executions <a href={href(["executions"], { workflow: id })}>View all</a>
      </h2>
      <ol className="recent">
        {data?.executions.map((one) => (
          <li key={one.id}>
            <StatusMark status={one.status} />
            <ExecutionId id={one.id} href={href(["executions", one.id])} />
            {one.business_key && <span title="Business key">{brief(one.business_key, 30)}</span>}
            <small>{ago(one.created_at, now)}</small>
          </li>
        ))}
      </ol>
      {data?.executions.length === 0 && <p className="hint">No executions yet.</p>}
    </>
  )
}
