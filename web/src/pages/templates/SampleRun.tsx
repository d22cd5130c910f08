/** Shows a template's graph, and lets the user step through a test run with sample data. */

import { ChevronLeft, ChevronRight, FlaskConical } from "lucide-react"
import { useMemo, useState } from "react"
import type { Json, Problem, WorkflowEdge } from "../../api"
import { brief, pluralize } from "../../format"
import { Canvas } from "../../graph/Canvas"
import { portOf } from "../../graph/layout"
import type { StepData } from "../../graph/StepNode"
import { ExecutionId, ProblemNote } from "../../components/basics"
import { JsonView } from "../../components/JsonView"
import { href } from "../../route"
import { usePermission } from "../../session"
import type { SampleOutcome, StepRun, Template } from "../../templates/types"
import { runSample } from "./runSample"

const LOOP_PORTS = ["item", "body", "remind"] // the ports that start iterations

const nameOf = ({ id, path }: StepRun) => id + path.map((round) => `[${round}]`).join("")

export function SampleRun({ template }: { template: Template }) {
  const { workflow, samples } = template
  const names = Object.keys(samples)
  const mayTry = usePermission("executions:start") && names.length > 0
  const [sample, setSample] = useState(names[0])
  const [state, setState] = useState<{ isBusy?: boolean; outcome?: SampleOutcome; problem?: Problem }>({})
  /** The slider position: 0 for the inputs, then one for each step run, and finally the end. */
  const [place, setPlace] = useState(0)
  /** The selected step, if it has not run. */
  const [idle, setIdle] = useState<string>()
  const { outcome } = state
  const runs = outcome?.steps ?? []
  const end = runs.length + 1
  const run = idle ? undefined : runs[place - 1]
  const moveTo = (next: number) => {
    setIdle(undefined)
    setPlace(Math.max(0, Math.min(next, end)))
  }
  const start = async (name: string) => {
    if (state.isBusy) return
    setSample(name)
    setState({ isBusy: true })
    try {
      const found = await runSample(template, name)
      setState({ outcome: found })
      setIdle(undefined)
      setPlace(found.steps.length + 1)
    } catch (problem) {
      setState({ problem: problem as Problem })
    }
  }
  const choose = (step: string | undefined) => {
    const before = runs.slice(0, place).findLastIndex(({ id }) => id === step)
    const found = before < 0 ? runs.findIndex(({ id }) => id === step) : before
    if (found < 0) setIdle(step)
    else moveTo(found + 1)
  }

  const done = useMemo(
    () => new Map(outcome?.steps.slice(0, place).map((one) => [one.id, one])),
    [outcome, place],
  )
  const isOver = !!outcome && place === end && runs.length === outcome.steps_total
  const taken = useMemo(() => new Set(outcome?.edges.map((at) => workflow.edges?.[at])), [outcome, workflow])
  /** A loop is listed after its iterations, so it counts as running once an edge into its body has been taken. */
  const looping = new Set<string>()
  for (let size = -1; size < looping.size;) {
    size = looping.size
    for (const edge of taken)
      if (
        edge &&
        !done.has(edge.source) &&
        LOOP_PORTS.includes(portOf(edge) ?? "") &&
        (done.has(edge.target) || looping.has(edge.target))
      )
        looping.add(edge.source)
  }
  const look = (step: string): Partial<StepData> => {
    const last = done.get(step)
    if (looping.has(step)) return { status: "running" }
    if (!last) return isOver ? { status: "skipped" } : {}
    const value = last.cut ? undefined : brief(last.value)
    return {
      status: last.status,
      value,
      error: last.error?.message,
      note: last.sampled ? "sample" : undefined,
    }
  }
  const edgeClass = (edge: WorkflowEdge) =>
    taken.has(edge) && (done.has(edge.target) || looping.has(edge.target)) ? "taken" : isOver ? "unused" : ""
  const node = workflow.nodes?.find(({ id }) => id === (idle ?? run?.id))
  const positionLabel = runs[place - 1] ? nameOf(runs[place - 1]) : place ? "the end" : "the inputs"
  const title = samples[sample]?.title
  return (
    <section className="stage" aria-label="Graph">
      <div className="canvas">
        <Canvas definition={workflow} look={look} edgeClass={edgeClass} chosen={node?.id} onChoose={choose} />
      </div>
      {names.length > 0 && (
        <div className="stepper" role="group" aria-label="Test run">
          <select
            aria-label="Sample"
            value={sample}
            onChange={({ target }) => {
              if (outcome) void start(target.value)
              else if (!state.isBusy) setSample(target.value)
            }}
          >
            {names.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
          {mayTry && (
            <button aria-busy={state.isBusy} onClick={() => void start(sample)}>
              <FlaskConical size={14} aria-hidden="true" /> Run test
            </button>
          )}
          <span role="status">
            {state.isBusy ? (
              <em>Running…</em>
            ) : outcome ? (
              <span className={`status is-${outcome.passed ? "completed" : "failed"}`}>
                <i aria-hidden="true" />
                {outcome.passed ? "Test passed" : "Test failed"}
              </span>
            ) : (
              mayTry && <em>The test uses sample data and sends no requests.</em>
            )}
          </span>
          {outcome && (
            <div className="rail">
              <button className="icon quiet" aria-label="Previous step" onClick={() => moveTo(place - 1)}>
                <ChevronLeft size={16} />
              </button>
              <input
                type="range"
                min={0}
                max={end}
                value={place}
                aria-label="State after step"
                aria-valuetext={positionLabel}
                onChange={({ target }) => moveTo(Number(target.value))}
              />
              <button className="icon quiet" aria-label="Next step" onClick={() => moveTo(place + 1)}>
                <ChevronRight size={16} />
              </button>
            </div>
          )}
        </div>
      )}
      <div className="below">
        <div className="pane" tabIndex={0} role="region" aria-label="Values">
          <ProblemNote problem={state.problem} />
          {node ? (
            <>
              <h2>
                {run ? nameOf(run) : node.id} <small>{node.type}</small>
              </h2>
              <div className="sides">
                {run && <StepOutput run={run} />}
                <Value
                  title="Settings"
                  value={{ ...node.data, ...(node.policy && { policy: node.policy }) }}
                />
              </div>
            </>
          ) : outcome && place ? (
            <RunSummary outcome={outcome} />
          ) : names.length ? (
            <>
              <h2>
                Sample {sample} {typeof title === "string" && <small>{title}</small>}
              </h2>
              <Value title="Inputs" value={samples[sample]?.inputs ?? {}} />
            </>
          ) : (
            <em>This template has no sample data. Select a step to see its settings.</em>
          )}
        </div>
      </div>
    </section>
  )
}

const Value = ({ title, value }: { title: string; value: Json }) => (
  <div>
    <h3>{title}</h3>
    <JsonView value={value} name={title} open={3} />
  </div>
)

function StepOutput({ run: { error, cut, value, sampled, attempts } }: { run: StepRun }) {
  const how = `${sampled ? " (sample data)" : ""}${attempts > 1 ? ` on attempt ${attempts}` : ""}`
  if (error) return <Value title={`Error${how}`} value={{ code: error.code, message: error.message }} />
  return cut ? <em>The output is too large to show here.</em> : <Value title={`Output${how}`} value={value} />
}

function RunSummary({
  outcome: { id, error, final_output, differences, steps, steps_total },
}: {
  outcome: SampleOutcome
}) {
  return (
    <>
      <h2>
        Finished{" "}
        <small>
          after {pluralize(steps_total, "step")}
          {steps.length < steps_total && `, of which the first ${steps.length} are shown`}; test run{" "}
          <ExecutionId id={id} href={href(["executions", id])} />
        </small>
      </h2>
      <ul className="failures">
        {differences.map(({ place, message }) => (
          <li key={place + message}>
            {place}
            <p>{message}</p>
          </li>
        ))}
      </ul>
      {error ? (
        <Value title="Error" value={{ code: error.code, message: error.message, step: error.node }} />
      ) : (
        <Value title="Result" value={final_output} />
      )}
    </>
  )
}
