/** Compares the steps, loop iterations and calls of two executions side by side. */

import { useMemo, useState } from "react"
import { apiPath, ENDED, type Execution, type ExecutionSummary, type HistoryEvent } from "../../../api"
import { brief, count, duration, formatTime, pluralize } from "../../../format"
import { isFile, isStored } from "../../../json"
import { useQuery } from "../../../live"
import { hasMasks } from "../../../masks/dataClasses"
import { Masked } from "../../../masks/Masked"
import { MaskedDataReader } from "../../../masks/reader"
import { useReader } from "../../../masks/RevealScope"
import { Empty, ExecutionId, More, ProblemNote, StatusMark } from "../../../components/basics"
import { FilesOf } from "../../../components/JsonView"
import { href } from "../../../route"
import { useHistory } from "../useHistory"
import { compareOutcomes } from "./differences"
import { useOutcomes } from "./useOutcomes"

const ROWS_MAX = 500
const KEY_MATCHES_MAX = 50
const FULL_ID = /^[0-9a-f]{26}$/
/** Show applies to one execution only, so the other execution stays masked. */
const MASKED = new MaskedDataReader()

interface CompareProps {
  execution: Execution
  events: HistoryEvent[]
  other: string
  onOther: (id: string) => void
}

export default function Compare({ execution, events, other, onOther }: CompareProps) {
  const { data } = useQuery<{ executions: ExecutionSummary[] }>(
    `/v1/executions?limit=20${execution.workflow_id ? `&workflow=${encodeURIComponent(execution.workflow_id)}` : ""}`,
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
          placeholder="Execution ID or business key"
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
        <Lookup key={other} execution={execution} events={events} other={other} />
      ) : (
        <Empty title="Choose an execution to compare">
          <p>
            Enter an execution ID or a business key to see which steps, loop iterations or calls had a
            different status or result.
          </p>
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

/** Find the execution that `other` names. A business key means the latest other one, preferably of the same workflow. */
function Lookup({ execution, events, other }: Omit<CompareProps, "onOther">) {
  const query = new URLSearchParams({ lookup: other, limit: `${KEY_MATCHES_MAX}` })
  const isId = FULL_ID.test(other)
  const { data, error } = useQuery<{ executions: ExecutionSummary[] }>(
    isId ? null : `/v1/executions?${query}`,
  )
  if (!isId && !data && !error) return <p className="hint">Loading…</p>
  const found = data?.executions.filter(({ id }) => id !== execution.id) ?? []
  const match =
    found.find(({ workflow_id }) => workflow_id === execution.workflow_id) ?? found[0] ?? data?.executions[0]
  const id = match?.id ?? other
  return <Difference key={id} execution={execution} events={events} other={id} />
}

function Difference({ execution, events, other }: Omit<CompareProps, "onOther">) {
  const { data, error, reload } = useQuery<Execution>(`${apiPath("executions", other)}?steps=1`, {
    by: MASKED.get,
  })
  const history = useHistory(other, data && !ENDED.has(data.status), reload)
  const ours = useOutcomes(execution, events, useReader())
  const theirs = useOutcomes(data, history.events, MASKED)
  const [all, setAll] = useState(false)
  const rows = useMemo(
    () => ours.outcomes && theirs.outcomes && compareOutcomes(ours.outcomes, theirs.outcomes, hasMasks),
    [ours.outcomes, theirs.outcomes],
  )
  const problem = error ?? ours.error ?? theirs.error
  if (!data && error?.code === "not_found")
    return <Empty title="No execution found">No single execution has this ID or business key.</Empty>
  if (!rows) return problem ? <ProblemNote problem={problem} /> : <p className="hint">Loading…</p>
  const masked = rows.filter(({ isMasked }) => isMasked).length
  const unknown = rows.filter(({ isUnknown }) => isUnknown).length
  const isPartial = ours.isPartial || theirs.isPartial
  const different = rows.filter(({ isSame }) => !isSame)
  const shown = all ? rows : different
  return (
    <>
      <ProblemNote problem={problem} />
      <p className="line">
        {different.length
          ? `${count(different.length)} of ${pluralize(rows.length, "step")} ${different.length > 1 ? "differ" : "differs"}`
          : `All steps have the same status${masked || unknown || isPartial ? "" : " and result"}`}
        {masked > 0 && <em>{pluralize(masked, "masked value")} not compared</em>}
        {isPartial ? (
          <em>Only the first loop iterations were compared</em>
        ) : (
          unknown > 0 && <em>{pluralize(unknown, "unrecorded result")} not compared</em>
        )}
        <label>
          <input type="checkbox" checked={all} onChange={() => setAll(!all)} /> Show all steps
        </label>
      </p>
      <table className="plain">
        <thead>
          <tr>
            <th>Step</th>
            <th>This execution</th>
            <th>
              <ExecutionId id={data!.id} href={href(["executions", data!.id])} />
            </th>
          </tr>
        </thead>
        <tbody>
          {shown.slice(0, ROWS_MAX).map(({ key, outcomes, values, field, isSame }) => (
            <tr key={key} className={isSame ? "" : "differs"}>
              <th scope="row">
                {(outcomes[0] ?? outcomes[1])!.name} <small className="mono">{field}</small>
              </th>
              {outcomes.map((one, side) => (
                <td key={side}>
                  {one ? <StatusMark status={one.status} /> : <span className="hint">not started</span>}{" "}
                  <small>{one?.took ? duration(one.took) : ""}</small>{" "}
                  <span className="mono" title={brief(values[side], 2000)}>
                    {!isFile(values[side]) && !isStored(values[side]) && (
                      <Masked text={brief(values[side], 70)} />
                    )}{" "}
                    <FilesOf value={values[side]} />
                  </span>
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      <More left={shown.length - ROWS_MAX} of="step" />
    </>
  )
}
