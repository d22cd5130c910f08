/** The output pane of the step view: the step's last or pinned output, and the buttons that test it. */

import { FlaskConical, Pin, PinOff, RotateCw, SkipForward } from "lucide-react"
import { useMemo, useState } from "react"
import type { Json } from "../../../api"
import { duration } from "../../../format"
import { sendable } from "../../../json"
import { RemedyLink } from "../../../components/Findings"
import { splitRemedy } from "../../../components/remedies"
import { Masked } from "../../../masks/Masked"
import { showToast, StatusMark } from "../../../components/basics"
import { JsonView } from "../../../components/JsonView"
import { usePermission } from "../../../session"
import { useEditor } from "../editorContext"
import { findRows, withoutPath } from "../fields/lists"
import { FormatSwitch, RowTable } from "../fields/RowTable"
import { isInLoop } from "./outcomes"
import { pinnedValues, pinPrivacyError, pinSizeError, withPinnedResult } from "./samples"
import { useRun } from "./useRunController"

export function StepOutput({ step }: { step: string }) {
  const { definition, change } = useEditor()
  const { outcomes, stale, setRunPrompt } = useRun()
  const mayRun = usePermission("workflows:write")
  const [isJson, setJson] = useState(false)
  const outcome = outcomes.get(step)
  const results = pinnedValues(definition, "results")
  const isPinned = Object.hasOwn(results, step)
  const pinned = isPinned ? results[step] : undefined
  const value = isPinned && outcome?.isGiven ? undefined : outcome?.value
  const hasRows = useMemo(() => !!(findRows(value) ?? findRows(pinned)), [value, pinned])
  const pin = (next: Json | undefined) => {
    const pinError = (next !== undefined && outcome && pinPrivacyError(outcome)) || pinSizeError(next)
    if (pinError) showToast(pinError, { bad: true })
    else change("", (before) => ({ ...before, rest: withPinnedResult(before.rest, step, next) }))
  }
  return (
    <section className="step-output" aria-label="Output">
      <header>
        <h3>Output</h3>
        {hasRows && <FormatSwitch label="Output format" isJson={isJson} onChange={setJson} />}
      </header>
      {mayRun && <TestButtons step={step} />}
      <p className="line">
        {outcome && outcome.status !== "pending" ? (
          <span role="status" className="line">
            <StatusMark status={outcome.status} />
            {!!outcome.took && <span className="hint">{duration(outcome.took)}</span>}
            {stale.has(step) && <span className="hint">Out of date</span>}
          </span>
        ) : (
          <span className="hint">Not run yet</span>
        )}
        <span className="end">
          {!isPinned && value !== undefined && (
            <button
              className="quiet"
              title="Save this output with the workflow, and use it in test runs instead of running the step"
              onClick={() => pin(sendable(value))}
            >
              <Pin size={13} aria-hidden="true" /> Pin
            </button>
          )}
          <button className="quiet" onClick={() => setRunPrompt({ about: "pin", step })}>
            {isPinned ? "Edit…" : "Mock output…"}
          </button>
          {isPinned && (
            <button className="quiet" onClick={() => pin(undefined)}>
              <PinOff size={13} aria-hidden="true" /> Unpin
            </button>
          )}
        </span>
      </p>
      {outcome?.error && (
        <p className="note bad">
          {outcome.error.item && (
            <>
              For <Masked text={outcome.error.item} />:{" "}
            </>
          )}
          <ErrorMessage {...splitRemedy(outcome.error.message)} /> <small>{outcome.error.code}</small>
        </p>
      )}
      {value !== undefined && (
        <OutputValue key={outcome!.run.execution.id} {...{ value, isJson }} name={`output of ${step}`} />
      )}
      {outcome?.status === "completed" && outcome.value === undefined && isInLoop(definition, step) && (
        <p className="hint">
          The output of each iteration is not stored. Test the step to see it for one item.
        </p>
      )}
      {pinned !== undefined && (
        <>
          <p className="hint">Pinned. In test runs, later steps receive this output.</p>
          <OutputValue value={pinned} isJson={isJson} name={`pinned output of ${step}`} />
        </>
      )}
    </section>
  )
}

function TestButtons({ step }: { step: string }) {
  const { outcomes, whole, start, isStarting } = useRun()
  const suggestsRerun = !!whole && !!outcomes.get(step)?.error
  return (
    <p className="line" aria-busy={isStarting}>
      <button
        className={suggestsRerun ? "" : "primary"}
        title="Run only this step, with the current input data"
        onClick={() => void start({ kind: "try", step })}
      >
        <FlaskConical size={13} aria-hidden="true" /> Test step
      </button>
      <button
        title="Run this step and all steps before it"
        onClick={() => void start({ kind: "up to", step })}
      >
        <SkipForward size={13} aria-hidden="true" /> Run to here
      </button>
      {whole && (
        <button
          className={suggestsRerun ? "primary" : ""}
          title="Run this step and the steps after it, and reuse the outputs that are still valid"
          onClick={() => void start({ kind: "correct", step })}
        >
          <RotateCw size={13} aria-hidden="true" /> Rerun from here
        </button>
      )}
    </p>
  )
}

/** Shows a value as JSON, or its rows as a table with its other fields below. */
function OutputValue({ value, isJson, name }: { value: Json; isJson: boolean; name: string }) {
  const rows = useMemo(() => findRows(value), [value])
  if (!rows || isJson) return <JsonView value={value} name={name} />
  const others = withoutPath(value, rows.path)
  return (
    <section className="output-rows" aria-label={name}>
      <RowTable rows={rows} label="Output rows" />
      {others !== undefined && <JsonView value={others} open={1} name={`other fields in the ${name}`} />}
    </section>
  )
}

const ErrorMessage = ({ message, remedy }: ReturnType<typeof splitRemedy>) => (
  <>
    {message.split(/`([^`]+)`/).map((part, index) =>
      index % 2 ? (
        <code key={index}>
          <Masked text={part} />
        </code>
      ) : (
        <Masked key={index} text={part} />
      ),
    )}{" "}
    <RemedyLink remedy={remedy} />
  </>
)
