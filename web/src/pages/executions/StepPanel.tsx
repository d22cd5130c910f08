/** One step of an execution: what it got, what it gave, every attempt, and what can be done with it. */

import { GitFork, SkipForward, X } from "lucide-react"
import { useState } from "react"
import { at, type Definition, ENDED, type Execution, type Json, post, type Usage } from "../../api"
import { sentAhead } from "../../files"
import { bytes, duration, fullMoment, moment, several, shortId } from "../../format"
import { Masked } from "../../masks/Masked"
import { Dialog, Fold, More, StatusMark } from "../../parts/basics"
import { JsonField } from "../../parts/Fields"
import { Form } from "../../parts/Form"
import { JsonView } from "../../parts/JsonView"
import { href } from "../../route"
import { nameOf, useMay } from "../../session"
import { ForkDialog } from "./Actions"
import { StepLogs } from "./Logs"
import { Refused } from "./Refused"
import { byStep, keyOf, type StepState, type States } from "./replay"
import { useWhy } from "./Why"

interface StepPanelProps {
  step: string
  execution: Execution
  definition: Definition | undefined
  inputs: Json
  states: States
  onClose: () => void
  onDone: () => void
}

export function StepPanel({ step, execution, definition, inputs, states, onClose, onDone }: StepPanelProps) {
  const [skipping, setSkipping] = useState<StepState>()
  const [isForking, setForking] = useState(false)
  const node = definition?.nodes?.find(({ id }) => id === step)
  const sources = [
    ...new Set(definition?.edges?.filter(({ target }) => target === step).map(({ source }) => source)),
  ]
  const results = execution.node_results
  // At an earlier event there was less than there is now.
  const settled = new Set(
    [...states.values()]
      .filter(({ status }) => ["completed", "skipped"].includes(status))
      .map(({ id }) => id),
  )
  const given = sources.filter((source) => settled.has(source) && source in results)
  const usage = execution.steps?.find(({ id, path }) => id === step && !path.length)?.usage
  const all = [...states.values()].filter(({ id }) => id === step)
  const main = byStep(new Map(all.map((state) => [keyOf(state.id, state.path), state]))).get(step)
  const refusals = useWhy(execution.id)?.refused?.filter((refusal) => refusal.step === step) ?? []
  const canOperate = useMay("executions:operate")
  const canFork = canOperate && ["completed", "failed"].includes(main?.status ?? "")
  const skippable = ENDED.has(execution.status) ? ["failed"] : ["waiting", "queued"]
  const stuck = canOperate ? all.find(({ status }) => skippable.includes(status)) : undefined
  return (
    <aside className="panel" aria-label={`Step ${step}`}>
      <header>
        <h2>{step}</h2>
        <button className="icon quiet" aria-label="Close the step" onClick={onClose}>
          <X size={16} />
        </button>
      </header>
      <p className="line">
        {main && <StatusMark status={main.status} />} <span className="hint">{node?.type}</span>
        {canFork && (
          <button onClick={() => setForking(true)}>
            <GitFork size={13} aria-hidden="true" /> Again from here…
          </button>
        )}
        {stuck && (
          <button onClick={() => setSkipping(stuck)}>
            <SkipForward size={13} aria-hidden="true" /> Skip…
          </button>
        )}
      </p>
      {main?.waitsFor && (
        <p className="note">
          Waits for <Linked text={main.waitsFor} />
        </p>
      )}
      {Number(node?.data?.needed) > 1 && <Agreed states={all} needed={Number(node?.data?.needed)} />}
      <Refused refusals={refusals} />
      {all.some(({ failures }) => failures.length) && <Failures states={all} />}
      <Fold title="Output" open>
        {settled.has(step) && step in results ? (
          <JsonView value={results[step]} name="output" />
        ) : (
          <p className="hint">
            {all.some(({ path }) => path.length)
              ? "Each round has its own: the result of the loop has them all."
              : "Nothing yet."}
          </p>
        )}
      </Fold>
      <Fold title={`Input${given.length > 1 ? `: ${given.length} values` : ""}`} open>
        {given.map((source) => (
          <div key={source}>
            <h3>from {source}</h3>
            <JsonView value={results[source]} name={`input from ${source}`} open={1} />
          </div>
        ))}
        {!given.length && (
          <p className="hint">{sources.length ? "Nothing has arrived yet." : "It begins the workflow."}</p>
        )}
      </Fold>
      <Fold title={`Attempts${all.length > 1 ? `, in ${all.length} rounds` : ""}`} open={all.length === 1}>
        <Spans states={all} />
        {usage && <Used usage={usage} />}
      </Fold>
      <Fold title="Log">
        <StepLogs id={execution.id} step={step} isLive={!ENDED.has(execution.status)} />
      </Fold>
      {node?.data && (
        <Fold title="Definition">
          <JsonView
            value={{ ...node.data, ...(node.policy ? { policy: node.policy } : {}) }}
            name="definition"
          />
        </Fold>
      )}
      {isForking && (
        <ForkDialog
          execution={execution}
          inputs={inputs}
          definition={definition}
          step={step}
          onClose={() => setForking(false)}
        />
      )}
      {skipping && (
        <SkipDialog
          execution={execution.id}
          step={skipping}
          onClose={() => setSkipping(undefined)}
          onDone={onDone}
        />
      )}
    </aside>
  )
}

/** Of an approval that several people decide: who has, and how many are missing. */
function Agreed({ states, needed }: { states: StepState[]; needed: number }) {
  const waiting = states.filter(({ status }) => status === "waiting").slice(0, ROUNDS)
  return waiting.map(({ id, path, agreed }) => (
    <p key={keyOf(id, path)} className="note">
      {path.length > 0 && `${keyOf(id, path)}: `}
      {agreed.length ? agreed.map(nameOf).join(", ") : "Nobody"} agreed, {needed - agreed.length} more must
    </p>
  ))
}

/** Other executions and dead letters are a click away. */
function Linked({ text }: { text: string }) {
  const child = /^child ([0-9a-f]{26})$/.exec(text)?.[1]
  if (child) return <a href={href(["executions", child])}>execution {shortId(child)}</a>
  const letter = /^dead letter (dl-\d+)$/.exec(text)?.[1]
  if (letter) return <a href={href(["dead-letters"], { letter })}>a decision, as dead letter {letter}</a>
  return <Masked text={text} />
}

function Used({ usage }: { usage: Usage }) {
  return (
    <p className="hint">
      CPU {duration(usage.cpu_s * 1000)}, {bytes(usage.bytes_in)} in, {bytes(usage.bytes_out)} out
      {usage.memory_peak_bytes > 0 && <>, up to {bytes(usage.memory_peak_bytes)} of memory</>}
      {usage.calls > 0 && <>, {several(usage.calls, "call")}</>}
      {Object.entries(usage.meters ?? {}).map(([name, amount]) => `, ${amount} ${name}`)}
    </p>
  )
}

function Failures({ states }: { states: StepState[] }) {
  const failures = states.flatMap(({ id, path, failures }) =>
    failures.map((failure) => ({ ...failure, key: keyOf(id, path) })),
  )
  return (
    <>
      <ol className="failures">
        {failures.slice(-FAILURES).map((failure, place) => (
          <li key={place}>
            <time title={fullMoment(failure.at)}>{moment(failure.at)}</time>{" "}
            {states.length > 1 && failure.key} attempt {failure.attempt}
            <p>
              <Masked text={failure.message} /> <small>{failure.code}</small>
            </p>
          </li>
        ))}
      </ol>
      <More left={failures.length - FAILURES} of="failure" />
    </>
  )
}

const ROUNDS = 50
const FAILURES = 20 // the latest

function Spans({ states }: { states: StepState[] }) {
  return (
    <>
      <table className="plain">
        <tbody>
          {states.slice(0, ROUNDS).flatMap((state) =>
            state.spans.map((span, place) => (
              <tr key={`${keyOf(state.id, state.path)} ${place}`}>
                {states.length > 1 && <td className="mono">[{state.path.join(".")}]</td>}
                <td>
                  {span.kind === "run"
                    ? `attempt ${span.attempt || 1}`
                    : { queue: "queued", wait: "waited", retry: "before retry" }[span.kind]}
                </td>
                <td className="figure">{span.to === null ? "…" : duration(span.to - span.from)}</td>
                <td className="hint">{span.failed ? "failed" : <Linked text={span.text} />}</td>
              </tr>
            )),
          )}
        </tbody>
      </table>
      <More left={states.length - ROUNDS} of="round" />
    </>
  )
}

function SkipDialog({
  execution,
  step,
  onClose,
  onDone,
}: {
  execution: string
  step: StepState
  onClose: () => void
  onDone: () => void
}) {
  const [value, setValue] = useState<Json>()
  const skip = async () => {
    const body = { value: await sentAhead(value ?? null), path: step.path, reason: "from the console" }
    await post(at("executions", execution, "steps", step.id, "skip"), body)
    onDone()
    return "Skipped"
  }
  return (
    <Dialog title={`Skip ${keyOf(step.id, step.path)}`} onClose={onClose}>
      <Form work={skip} onDone={onClose}>
        <p>The execution goes on as if the step had given this value.</p>
        <JsonField label="Result" value={value} onChange={setValue} placeholder="null" hint="in JSON" />
        <footer>
          <button className="primary">Skip it</button>
        </footer>
      </Form>
    </Dialog>
  )
}
