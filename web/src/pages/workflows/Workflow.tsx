/** One workflow: its graph, its versions and what each has changed, how it has done, and the form that starts it. */

import { Pencil, Play, Trash2 } from "lucide-react"
import { useMemo, useState } from "react"
import { at, send, type Summary, type Workflow } from "../../api"
import { ago, duration, moment } from "../../format"
import { Changes } from "../../parts/Changes"
import { Findings, marksOf, StepFindings } from "../../parts/Findings"
import { useValidation } from "../../parts/useValidation"
import { Canvas } from "../../graph/Canvas"
import { useNow, useQuery } from "../../live"
import { Bars, type Statistics, sum } from "../../parts/Bars"
import { Dialog, Empty, ExecutionId, Fact, More, ProblemNote, StatusMark } from "../../parts/basics"
import { Form } from "../../parts/Form"
import { JsonView } from "../../parts/JsonView"
import { go, href, refine, useRoute } from "../../route"
import { If } from "../../session"
import { difference, edgeKey, lookOf, told } from "../../parts/difference"
import { StartDialog } from "../../parts/StartDialog"
import { drawnWay, type Way, WayTable } from "./Way"

export function WorkflowPage({ id }: { id: string }) {
  const { query } = useRoute()
  const version = query.get("version") ?? ""
  const against = query.get("against") ?? ""
  const step = query.get("step") ?? undefined
  const path = at("workflows", id)
  const { data: workflow, error } = useQuery<Workflow>(`${path}${version && `?version=${version}`}`, {
    live: !version,
  })
  const { data: older } = useQuery<Workflow>(against ? `${path}?version=${against}` : null, { live: false })
  const { data: versions } = useQuery<{ versions: Workflow[]; next_before: number | null }>(
    `${path}/versions?limit=100`,
  )
  const [dialog, setDialog] = useState<"start" | "delete">()
  const definition = workflow?.workflow
  const verdict = useValidation(definition)
  const marks = useMemo(() => marksOf(verdict), [verdict])
  const changed = useMemo(
    () => (definition && older?.workflow && against ? difference(older.workflow, definition) : undefined),
    [against, definition, older],
  )
  const { data: way } = useQuery<Way>(workflow ? `${path}/data?version=${workflow.version}` : null, {
    live: false,
  })
  const only = query.get("class") ?? ""
  const drawn = useMemo(
    () => (way?.classes.length && !changed ? drawnWay(way, only) : undefined),
    [way, only, changed],
  )
  if (!workflow || !definition)
    return error?.status === 404 ? (
      <Empty title={`There is no workflow ${id}`}>
        <a href={href(["workflows"])}>All workflows</a>
      </Empty>
    ) : (
      <ProblemNote problem={error} />
    )
  const shown = changed?.union ?? definition
  const node = shown.nodes?.find((one) => one.id === step)
  return (
    <div className="page fixed execution">
      <header className="top">
        <div>
          <a className="crumb" href={href(["workflows"])}>
            Workflows
          </a>
          <h1>{id}</h1>
          {workflow.name && workflow.name !== id && <em>{workflow.name}</em>}
        </div>
        <div className="actions">
          <If may="workflows:write">
            <button className="quiet" aria-label="Delete this workflow" onClick={() => setDialog("delete")}>
              <Trash2 size={14} aria-hidden="true" />
            </button>
            <a className="button" href={href(["editor", id], { version })}>
              <Pencil size={13} aria-hidden="true" /> Edit
            </a>
          </If>
          <If may="executions:start">
            <button className="primary" onClick={() => setDialog("start")}>
              <Play size={14} aria-hidden="true" /> Start…
            </button>
          </If>
        </div>
      </header>
      <Lately id={id} />
      <div className="split">
        <section className="stage" aria-label="Graph">
          <div className="canvas">
            <Canvas
              key={`${workflow.version} ${against}`}
              definition={shown}
              chosen={step}
              onChoose={(next) => refine({ step: next })}
              look={(one) => ({ ...(changed ? lookOf(changed, one) : drawn?.look(one)), ...marks.get(one) })}
              edgeClass={(edge) => changed?.edges.get(edgeKey(edge)) ?? drawn?.edgeClass(edge) ?? ""}
            />
          </div>
          {way && drawn && <WayTable way={way} only={only} onChoose={(name) => refine({ class: name })} />}
          {!changed && verdict && verdict.faults.length + verdict.warnings.length > 0 && (
            <div className="verdict" role="status" aria-label="What the node says about it">
              <Findings verdict={verdict} onChoose={(next) => refine({ step: next })} />
            </div>
          )}
          {changed && (
            <div className="below">
              <div className="pane" tabIndex={0} role="region" aria-label="Changes">
                <h3>
                  Version {against} → {workflow.version}: {told(changed)}
                </h3>
                <Changes of={changed} />
              </div>
            </div>
          )}
        </section>
        <aside className={`panel ${node ? "" : "beside"}`} aria-label="Versions">
          {node ? (
            <>
              <header>
                <h2>{node.id}</h2>
                <button className="quiet" onClick={() => refine({ step: undefined })}>
                  Versions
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
              <h2>Versions</h2>
              <ol className="versions">
                {versions?.versions.map((one) => (
                  <li key={one.version} aria-current={one.version === workflow.version}>
                    <button
                      className="link strong"
                      onClick={() => refine({ version: `${one.version}`, against: undefined })}
                    >
                      Version {one.version}
                    </button>
                    <small>{moment(one.created_at)}</small>
                    {one.version !== workflow.version && (
                      <button
                        aria-pressed={against === `${one.version}`}
                        onClick={() =>
                          refine({ against: against === `${one.version}` ? undefined : `${one.version}` })
                        }
                      >
                        Compare
                      </button>
                    )}
                    {!!one.signers?.length && <p className="hint">Signed by {one.signers.join(" and ")}</p>}
                    {one.description && <p className="hint">{one.description}</p>}
                  </li>
                ))}
              </ol>
              <More left={(versions?.next_before ?? 1) - 1} of="version" />
              <Recent id={id} />
            </>
          )}
        </aside>
      </div>
      {dialog === "start" && (
        <StartDialog definition={definition} workflow={workflow} onClose={() => setDialog(undefined)} />
      )}
      {dialog === "delete" && (
        <Dialog title={`Delete ${id}`} onClose={() => setDialog(undefined)}>
          <Form
            onDone={() => go(["workflows"])}
            work={async () => {
              await send("DELETE", path)
              return "Deleted"
            }}
          >
            <p>All versions go. Executions under way keep the definition that they started with.</p>
            <footer>
              <button className="danger">Delete it</button>
            </footer>
          </Form>
        </Dialog>
      )}
    </div>
  )
}

function Lately({ id }: { id: string }) {
  const { data } = useQuery<Statistics>(
    `/v1/statistics?window_s=86400&parts=96&workflow=${encodeURIComponent(id)}`,
    { gap_ms: 5000 },
  )
  const one = data?.workflows[0]
  return (
    <div className="lately">
      <dl className="facts">
        <Fact name="Started, 24 h">{data ? sum(data.accepted) : "–"}</Fact>
        <Fact name="Succeeded">
          {one && one.completed + one.failed
            ? `${((one.completed * 100) / (one.completed + one.failed)).toFixed(1)} %`
            : "–"}
        </Fact>
        <Fact name="Median">{one?.completed ? duration(one.p50_s * 1000) : "–"}</Fact>
        <Fact name="95 %">{one?.completed ? duration(one.p95_s * 1000) : "–"}</Fact>
        <Fact name="99 %">{one?.completed ? duration(one.p99_s * 1000) : "–"}</Fact>
      </dl>
      {data && <Bars statistics={data} label="Executions in the last 24 hours" />}
    </div>
  )
}

function Recent({ id }: { id: string }) {
  const { data } = useQuery<{ executions: Summary[] }>(
    `/v1/executions?limit=12&workflow=${encodeURIComponent(id)}`,
  )
  const now = useNow(5000)
  return (
    <>
      <h2 className="next">
        Latest executions <a href={href(["executions"], { workflow: id })}>all</a>
      </h2>
      <ol className="recent">
        {data?.executions.map((one) => (
          <li key={one.id}>
            <StatusMark status={one.status} />
            <ExecutionId id={one.id} href={href(["executions", one.id])} />
            <small>{ago(one.created_at, now)}</small>
          </li>
        ))}
      </ol>
    </>
  )
}
