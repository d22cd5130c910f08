/** Compares the step statuses and results of two executions side by side. */

import { useMemo, useState } from "react"
import { apiPath, ENDED, type Execution, type ExecutionSummary } from "../../api"
import { brief, duration, formatTime, pluralize } from "../../format"
import { isFile, isStored } from "../../json"
import { useQuery } from "../../live"
import { hasMasks } from "../../masks/dataClasses"
import { Masked } from "../../masks/Masked"
import { MaskedDataReader } from "../../masks/reader"
import { Empty, ExecutionId, More, ProblemNote, StatusMark } from "../../components/basics"
import { FilesOf } from "../../components/JsonView"
import { href } from "../../route"
import { summarizeByStep, replay, type StepStates, withReportedStatus } from "./replay"
import { useHistory } from "./useHistory"

const ROWS_MAX = 500
/** Show applies to one execution only, so the other execution stays masked. */
const MASKED = new MaskedDataReader()

interface CompareProps {
  execution: Execution
  states: StepStates
  other: string
  onOther: (id: string) => void
}

export function Compare({ execution, states, other, onOther }: CompareProps) {
  const { data } = useQuery<{ executions: ExecutionSummary[] }>(
    `/v1/executions?limit=20${execution.workflow_id ? `&workflow=${encodeURIComponent(execution.workflow_id)}` : ""}`,
    { live: false },
  )
  const [text, setText] = useState(other)
  const candidates = data?.executions.filter(({ id }) => id !== execution.id) ?? []
  const choose = (id: string) => {
    setText(id)
    onOther(id)
  }
  return (
    <div className="compare">
      <form
        className="line"
        onSubmit={(event) => {
          event.preventDefault()
          onOther(text.trim())
        }}
      >
        <label htmlFor="other">Compare with</label>
        <input
          id="other"
          list="others"
          placeholder="Execution ID"
          value={text}
          onChange={({ target }) => {
            setText(target.value)
            if (candidates.some(({ id }) => id === target.value)) onOther(target.value)
          }}
        />
        <datalist id="others">
          {candidates.map(({ id, status, created_at }) => (
            <option key={id} value={id} label={`${status}, ${formatTime(created_at)}`} />
          ))}
        </datalist>
        <button>Compare</button>
      </form>
      {other ? (
        <Difference execution={execution} states={states} other={other} />
      ) : (
        <Empty title="Choose an execution to compare">
          <p>Enter an execution ID to see which steps had a different status or result.</p>
          {candidates.length > 0 && (
            <div className="actions">
              <button onClick={() => choose(candidates[0].id)}>Compare with latest execution</button>
            </div>
          )}
        </Empty>
      )}
    </div>
  )
}

function Difference({
  execution,
  states,
  other,
}: {
  execution: Execution
  states: StepStates
  other: string
}) {
  const { data, error, reload } = useQuery<Execution>(`${apiPath("executions", other)}?steps=1`, {
    by: MASKED.get,
  })
  const { events } = useHistory(other, data && !ENDED.has(data.status), reload)
  const [all, setAll] = useState(false)
  const rows = useMemo(() => {
    const here = summarizeByStep(states)
    const there = summarizeByStep(
      data?.steps ? withReportedStatus(replay(events), data.steps) : replay(events),
    )
    return [...new Set([...here.keys(), ...there.keys()])].map((step) => {
      const [left, right] = [execution.node_results[step], data?.node_results[step]]
      const [a, b] = [here.get(step), there.get(step)]
      const isMasked = hasMasks(left) || hasMasks(right)
      return {
        isMasked,
        step,
        a,
        b,
        left,
        right,
        isSame: a?.status === b?.status && (isMasked || JSON.stringify(left) === JSON.stringify(right)),
      }
    })
  }, [data, events, execution, states])
  if (!data) return <ProblemNote problem={error} />
  const masked = rows.filter(({ isMasked }) => isMasked).length
  const different = rows.filter(({ isSame }) => !isSame)
  return (
    <>
      <p className="line">
        {different.length
          ? `${different.length} of ${rows.length} steps differ`
          : `All steps have the same status${masked ? "" : " and result"}`}
        {masked > 0 && <em>{pluralize(masked, "masked value")} not compared</em>}
        <label>
          <input type="checkbox" checked={all} onChange={() => setAll(!all)} /> Show all steps
        </label>
      </p>
      <table className="plain">
        <thead>
          <tr>
            <th>Step</th>
            <th colSpan={2}>This execution</th>
            <th colSpan={2}>
              <ExecutionId id={other} href={href(["executions", other])} />
            </th>
          </tr>
        </thead>
        <tbody>
          {(all ? rows : different).slice(0, ROWS_MAX).map(({ step, a, b, left, right, isSame }) => (
            <tr key={step} className={isSame ? "" : "differs"}>
              <th scope="row">{step}</th>
              {[[a, left] as const, [b, right] as const].map(([one, value], side) => [
                <td key={side}>
                  <StatusMark status={one?.status ?? "pending"} />{" "}
                  <small>{one?.took ? duration(one.took) : ""}</small>
                </td>,
                <td key={`${side} value`} className="mono" title={brief(value, 2000)}>
                  {!isFile(value) && !isStored(value) && <Masked text={brief(value, 70)} />}{" "}
                  <FilesOf value={value} />
                </td>,
              ])}
            </tr>
          ))}
        </tbody>
      </table>
      <More left={(all ? rows : different).length - ROWS_MAX} of="step" />
    </>
  )
}
