/** One execution: its graph in colour, its timeline, its history, and what can be done about it. */

import { useEffect, useMemo, useRef, useState } from "react"
import {
  at,
  ENDED,
  holdsMessage,
  type Definition,
  type Execution,
  type HistoryEvent,
  type Workflow,
} from "../../api"
import { duration, fullMoment, moment, ms, shortId } from "../../format"
import { Canvas } from "../../graph/Canvas"
import { edgeLook, portTaken } from "../../graph/FlowEdge"
import { portOf } from "../../graph/layout"
import { useNow, useQuery } from "../../live"
import { useReader } from "../../masks/Showing"
import { CopyButton, Empty, ExecutionId, Fact, ProblemNote, StatusMark, Tabs } from "../../parts/basics"
import { JsonView } from "../../parts/JsonView"
import { versionAt } from "../../releases/labels"
import { go, href, refine, useRoute } from "../../route"
import { Actions } from "./Actions"
import { Compare } from "./Compare"
import { History } from "./History"
import { Logs } from "./Logs"
import { byStep, criticalPath, replay, withPresent } from "./replay"
import { StepPanel } from "./StepPanel"
import { Timeline } from "./Timeline"
import { useHistory } from "./useHistory"
import { Why } from "./Why"

const TABS = [
  ["timeline", "Timeline"],
  ["history", "History"],
  ["logs", "Logs"],
  ["data", "Input and result"],
  ["compare", "Compare"],
] as const
type Tab = (typeof TABS)[number][0]

/** The definition that it runs; of one that the node cannot give any more, its steps without their edges. */
function useDefinition(
  id: string,
  execution: Execution | undefined,
): { definition?: Definition; inputs?: Execution["final_output"] } {
  const { data, error, reload } = useQuery<{ workflow: Definition; inputs: Execution["final_output"] }>(
    at("executions", id, "definition"),
    { live: false, by: useReader().get },
  )
  const version = execution?.workflow_version
  const had = useRef(version)
  useEffect(() => {
    if (had.current && had.current !== version) reload() // it was migrated
    had.current = version
  }, [version, reload])
  const steps = execution?.steps
  return useMemo(() => {
    if (data) return { definition: data.workflow, inputs: data.inputs }
    if (!error || !steps) return {}
    const nodes = [...new Map(steps.map(({ id, type }) => [id, { id, type }])).values()]
    return { definition: { nodes, edges: [] } }
  }, [data, error, !data && error ? steps : undefined])
}

export function ExecutionPage({ id }: { id: string }) {
  const { query } = useRoute()
  const reader = useReader()
  const [seq, setSeq] = useState<number>()
  const {
    data: execution,
    error,
    reload,
  } = useQuery<Execution>(`${at("executions", id)}?steps=1`, { gap_ms: 400, by: reader.get })
  const isLive = !!execution && !ENDED.has(execution.status)
  const { events, isWhole } = useHistory(id, execution && isLive, reload, reader)
  const { definition, inputs } = useDefinition(id, execution)
  const now = useNow(isLive ? 500 : 60_000)
  const tab = (query.get("tab") ?? (execution && holdsMessage(execution) ? "data" : "timeline")) as Tab
  const chosen = query.get("step") ?? undefined

  const past = seq !== undefined && events.length > 0 && seq < events.at(-1)!.seq
  const migrations = useMemo(() => events.filter(({ type }) => type === "execution_migrated"), [events])
  /** The version that it had at the moment that is shown, if it has left that. */
  const earlier = past && Number(migrations.find((one) => one.seq > seq)?.detail?.from_version)
  const { data: then } = useQuery<Workflow>(
    execution && earlier ? versionAt(execution.workflow_id, earlier) : null,
    { live: false },
  )
  const drawn = then?.workflow ?? definition
  const states = useMemo(() => {
    const found = replay(events, past ? seq : Infinity, drawn && new Set(drawn.nodes?.map(({ id }) => id)))
    return past || !execution?.steps ? found : withPresent(found, execution.steps)
  }, [events, past, seq, execution, drawn])
  const shown = useMemo(() => byStep(states), [states])
  const critical = useMemo(
    () => (isLive || past || !definition ? new Set<string>() : criticalPath(states, definition.edges ?? [])),
    [definition, isLive, past, states],
  )

  const leadsTo = useMemo(() => {
    const path = [...critical]
    return new Map(path.map((step, place) => [step, path[place + 1]]))
  }, [critical])

  useEffect(() => {
    // The end of an id is enough to find an execution; from here on it has all of it.
    if (execution && execution.id !== id) go(["executions", execution.id], query, { replace: true })
  }, [execution, id, query])
  useEffect(() => {
    document.title = execution
      ? `${execution.status} · ${execution.workflow_id || shortId(id)}`
      : "Thaiyyal Node"
    return () => void (document.title = "Thaiyyal Node")
  }, [execution, id])

  if (!execution)
    return error?.status === 404 ? (
      <Empty title="There is no such execution">
        It may have been removed by the retention of the history.{" "}
        <a href={href(["executions"])}>All executions</a>
      </Empty>
    ) : (
      <ProblemNote problem={error} />
    )
  const skipped = [...shown.values()].filter(({ status }) => status === "skipped").length
  const event = past ? events.find((one) => one.seq === seq) : events.at(-1)
  return (
    <div className="page fixed execution">
      <header className="top">
        <div>
          <a className="crumb" href={href(["executions"])}>
            Executions
          </a>
          <h1>{execution.workflow_id || "unnamed"}</h1>
          <StatusMark status={execution.status} />
        </div>
        <Actions
          execution={execution}
          inputs={inputs ?? null}
          definition={definition}
          step={chosen}
          onDone={reload}
        />
      </header>
      <dl className="facts">
        <Fact name="Execution">
          <span className="mono">{id}</span> <CopyButton text={id} label="Copy the id" />
        </Fact>
        {!!execution.workflow_version && (
          <Fact name="Version">
            <a
              href={href(["workflows", execution.workflow_id], { version: `${execution.workflow_version}` })}
            >
              {execution.workflow_version}
            </a>
            {execution.workflow_label && (
              <span className="tag" title="The label by which it was started">
                {execution.workflow_label}
              </span>
            )}
            {migrations.length > 0 && <em>migrated from {`${migrations.at(-1)!.detail?.from_version}`}</em>}
          </Fact>
        )}
        <Fact name="Accepted">
          <time title={fullMoment(execution.created_at)}>{moment(execution.created_at)}</time>
        </Fact>
        <Fact name="Took">
          {duration((execution.finished_at ? ms(execution.finished_at) : now) - ms(execution.created_at))}
        </Fact>
        <Fact name="Steps">
          {execution.status === "completed"
            ? `${execution.steps_total}${skipped ? `, ${skipped} skipped` : ""}`
            : `${execution.steps_done} of ${execution.steps_total}`}
        </Fact>
        {execution.parent && <Related name="Started by" id={execution.parent} />}
        {execution.started_by && (
          <Fact name="Schedule">
            <a href={href(["schedules", execution.started_by.name])}>{execution.started_by.name}</a>
          </Fact>
        )}
        {execution.origin && <Related name="Forked from" id={execution.origin} />}
        {Object.entries(execution.tags).map(([name, value]) => (
          <Fact key={name} name={name}>
            {value}
          </Fact>
        ))}
      </dl>
      {reader.isOpen && <ProblemNote problem={error} />}
      <Why execution={execution} onChoose={(step) => refine({ step })} />
      <div className="split">
        <section className="stage" aria-label="Graph">
          <div className="canvas">
            {drawn && (
              <Canvas
                key={`${id} ${then?.version ?? execution.workflow_version}`}
                definition={drawn}
                chosen={chosen}
                onChoose={(step) => refine({ step })}
                look={(step) => {
                  const one = shown.get(step)
                  return {
                    status: one?.status ?? "pending",
                    took: one?.took,
                    attempt: one?.attempt,
                    note: one?.status === "waiting" ? one.waitsFor : "",
                    runs: one && one.runs > 1 ? `${one.done}/${one.runs}` : undefined,
                    isCritical: critical.has(step),
                  }
                }}
                edgeClass={(edge) => edgeClass(edge, execution, shown, leadsTo)}
              />
            )}
          </div>
          <Slider
            events={events}
            seq={past ? seq : undefined}
            event={event}
            onMove={setSeq}
            isLive={isLive}
          />
          <div className="below">
            <Tabs
              tabs={TABS}
              chosen={tab}
              onChoose={(next) => refine({ tab: next })}
              label="About this execution"
            />
            <div
              className="pane"
              role="tabpanel"
              aria-label={TABS.find(([name]) => name === tab)?.[1]}
              tabIndex={0}
            >
              {tab === "timeline" && (
                <Timeline
                  states={states}
                  now={now}
                  isLive={isLive && !past}
                  chosen={chosen}
                  critical={critical}
                  onChoose={(step) => refine({ step })}
                />
              )}
              {tab === "history" && (
                <History events={events} isWhole={isWhole} current={seq} onChoose={setSeq} />
              )}
              {tab === "logs" && <Logs id={id} isLive={isLive} onChoose={(step) => refine({ step })} />}
              {tab === "data" && (
                <div className="columns">
                  <section>
                    <h3>Inputs</h3>
                    <JsonView value={inputs ?? null} name="inputs" />
                  </section>
                  <section>
                    <h3>Result</h3>
                    <JsonView value={execution.final_output} name="result" />
                  </section>
                </div>
              )}
              {tab === "compare" && (
                <Compare
                  execution={execution}
                  states={states}
                  other={query.get("with") ?? ""}
                  onOther={(other) => refine({ with: other })}
                />
              )}
            </div>
          </div>
        </section>
        {chosen && (
          <StepPanel
            key={chosen}
            step={chosen}
            execution={execution}
            definition={drawn}
            inputs={inputs ?? null}
            states={states}
            onClose={() => refine({ step: undefined })}
            onDone={reload}
          />
        )}
      </div>
    </div>
  )
}

function Related({ name, id }: { name: string; id: string }) {
  return (
    <Fact name={name}>
      <ExecutionId id={id} href={href(["executions", id])} />
    </Fact>
  )
}

/** Edges that carried something are drawn strong, those on the critical path stronger. */
function edgeClass(
  edge: { source: string; target: string; sourceHandle?: string | null; condition?: string | null },
  execution: Execution,
  shown: ReturnType<typeof byStep>,
  leadsTo: Map<string, string | undefined>, // each step of the critical path -> the one that it waited for
): string {
  const source = {
    status: shown.get(edge.source)?.status,
    port: portTaken(execution.node_results[edge.source]),
  }
  const look = edgeLook(portOf(edge), source, { status: shown.get(edge.target)?.status })
  return look === "taken" && leadsTo.get(edge.target) === edge.source ? "taken critical" : look
}

interface SliderProps {
  events: HistoryEvent[]
  seq: number | undefined
  event: HistoryEvent | undefined
  onMove: (seq: number | undefined) => void
  isLive: boolean
}

function Slider({ events, seq, event, onMove, isLive }: SliderProps) {
  const last = events.at(-1)?.seq ?? 1
  return (
    <div className="slider">
      <input
        type="range"
        min={1}
        max={last}
        value={seq ?? last}
        aria-label="State after event"
        aria-valuetext={event ? `${event.seq}: ${event.type} ${event.step ?? ""}` : undefined}
        onChange={({ target }) => onMove(Number(target.value) >= last ? undefined : Number(target.value))}
      />
      <output>
        {event && (
          <>
            {event.seq}/{last} · {moment(event.time)} · {event.type.replaceAll("_", " ")} {event.step}
          </>
        )}
      </output>
      {seq !== undefined && (
        <button onClick={() => onMove(undefined)}>{isLive ? "Back to live" : "To the end"}</button>
      )}
    </div>
  )
}
