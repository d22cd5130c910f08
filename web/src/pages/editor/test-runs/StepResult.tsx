/** The bottom of a step's panel: its result, and the buttons to test the step or rerun from it. */

import { FlaskConical, Pin, PinOff, SkipForward, Wrench } from "lucide-react"
import { useId } from "react"
import type { Json } from "../../../api"
import { duration } from "../../../format"
import { sendable } from "../../../json"
import { Masked } from "../../../masks/Masked"
import { showToast, StatusMark } from "../../../components/basics"
import { JsonView } from "../../../components/JsonView"
import { usePermission } from "../../../session"
import { useEditor } from "../editorContext"
import { isInLoop } from "./outcomes"
import { pinnedValues, pinPrivacyError, pinSizeError, withPinnedResult } from "./samples"
import { useRun } from "./useRunController"

export function StepResult({ step }: { step: string }) {
  const { definition, change } = useEditor()
  const { outcomes, stale, whole, start, isStarting, setRunPrompt } = useRun()
  const mayRun = usePermission("workflows:write")
  const outcome = outcomes.get(step)
  const results = pinnedValues(definition, "results")
  const isPinned = Object.hasOwn(results, step)
  const inLoop = isInLoop(definition, step)
  const hasFailed = !!outcome?.error
  const pin = (value: Json | undefined) => {
    const pinError = (value !== undefined && outcome && pinPrivacyError(outcome)) || pinSizeError(value)
    if (pinError) showToast(pinError, { bad: true })
    else change("", (before) => ({ ...before, rest: withPinnedResult(before.rest, step, value) }))
  }
  return (
    <section className="step-result" aria-label={`Result of ${step}`}>
      {mayRun && (
        <p className="line" aria-busy={isStarting}>
          <button
            title="Only this step, with the values that there are"
            onClick={() => void start({ kind: "try", step })}
          >
            <FlaskConical size={13} aria-hidden="true" /> Try
          </button>
          <button
            title="This step, and all that lead to it"
            onClick={() => void start({ kind: "up to", step })}
          >
            <SkipForward size={13} aria-hidden="true" /> Up to here
          </button>
          {whole && (
            <button
              className={hasFailed ? "primary" : ""}
              title="Go on from this step as it is drawn, with the results that stand"
              onClick={() => void start({ kind: "correct", step })}
            >
              <Wrench size={13} aria-hidden="true" /> Correct
            </button>
          )}
          {inLoop && <LoopItemField />}
        </p>
      )}
      <p className="line">
        {outcome && outcome.status !== "pending" ? (
          <span role="status" className="line">
            <StatusMark status={outcome.status} />
            {!!outcome.took && <span className="hint">{duration(outcome.took)}</span>}
            {stale.has(step) && <span className="hint">before the last change</span>}
          </span>
        ) : (
          <span className="hint">Not run yet</span>
        )}
        <span className="end">
          {!isPinned && outcome?.value !== undefined && (
            <button
              className="quiet"
              title="Keep this result with the drawing, in the place of running the step"
              onClick={() => pin(sendable(outcome.value!))}
            >
              <Pin size={13} aria-hidden="true" /> Pin
            </button>
          )}
          <button className="quiet" onClick={() => setRunPrompt({ about: "pin", step })}>
            {isPinned ? "Change…" : "Type a result…"}
          </button>
          {isPinned && (
            <button className="quiet" onClick={() => pin(undefined)}>
              <PinOff size={13} aria-hidden="true" /> Unpin
            </button>
          )}
        </span>
      </p>
      <div className="shown">
        {outcome?.error && (
          <p className="note bad">
            {outcome.error.item && (
              <>
                For <Masked text={outcome.error.item} />:{" "}
              </>
            )}
            <Masked text={outcome.error.message} /> <small>{outcome.error.code}</small>
          </p>
        )}
        {outcome?.value !== undefined && !(isPinned && outcome.isGiven) && (
          <JsonView key={outcome.run.execution.id} value={outcome.value} name={`value of ${step}`} />
        )}
        {outcome?.status === "completed" && outcome.value === undefined && inLoop && (
          <p className="hint">Results of rounds are not kept. Try shows the one of an item.</p>
        )}
        {isPinned && (
          <>
            <p className="hint">Pinned: in the editor the steps behind it get this.</p>
            <JsonView value={results[step]} name={`pinned value of ${step}`} />
          </>
        )}
      </div>
    </section>
  )
}

/** Selects the item of the enclosing loop whose values are shown. */
function LoopItemField() {
  const { item, setItem } = useRun()
  const id = useId()
  return (
    <span className="end">
      <label htmlFor={id}>item</label>
      <input
        id={id}
        type="number"
        min={0}
        value={item}
        onChange={({ target }) => setItem(Math.max(0, Math.trunc(Number(target.value)) || 0))}
      />
    </span>
  )
}
