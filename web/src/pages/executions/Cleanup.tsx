/** Shows the state of an execution's compensations and finally steps, and the actions that unblock them. */

import { TriangleAlert, Undo2 } from "lucide-react"
import { useState } from "react"
import {
  apiPath,
  type Cleanup,
  type Definition,
  ENDED,
  type Execution,
  type Json,
  post,
  type StepPlace,
} from "../../api"
import { uploadFilesIfLarge } from "../../files"
import { pluralize } from "../../format"
import { undoOf } from "../../graph/handlers"
import { Masked } from "../../masks/Masked"
import { Dialog, ExecutionId } from "../../components/basics"
import { JsonField } from "../../components/fields/Fields"
import { SelectField } from "../../components/fields/SimpleFields"
import { Form } from "../../components/Form"
import { href } from "../../route"
import { IfPermitted } from "../../session"
import { useDiagnosis } from "./Diagnosis"
import { keyOf, type StepStates } from "./replay"

const NAMED_MAX = 8

/** Return whether an execution has failed and cannot be retried, because its compensations have run. */
export const isCompensated = ({ status, cleanup }: Execution) =>
  status === "failed" && cleanup?.can_retry === false

export const raceWinner = (result: Json | undefined) =>
  (result as { winner?: string } | null | undefined)?.winner

const nameOf = ({ step, path }: StepPlace) => keyOf(step, path)

/** Describe the cleanup that Terminate skips, such as "2 compensations (charge, reserve) and the finally steps". */
function describeSkipped(total: number, names: string[], hasFinally: boolean): string {
  const listed =
    names.slice(0, NAMED_MAX).join(", ") + (total > Math.min(names.length, NAMED_MAX) ? ", …" : "")
  const compensations =
    total && `${pluralize(total, "compensation")}${names.length ? ` (for ${listed})` : ""}`
  return [compensations, hasFinally && "the finally steps"].filter(Boolean).join(" and ")
}

interface TerminateWarningProps {
  cleanup: Cleanup | undefined
  definition: Definition | undefined
  states: StepStates
}

export function TerminateWarning({ cleanup, definition, states }: TerminateWarningProps) {
  if (!cleanup) return null
  const undoable = new Set(definition?.nodes?.filter(undoOf).map(({ id }) => id))
  const names = [...states.values()]
    .filter(({ id, status }) => undoable.has(id) && ["completed", "outcome_unknown"].includes(status))
    .filter(({ undo }) => !undo || undo === "compensating")
    .map(({ id, path }) => keyOf(id, path))
  const hasFinally = !["none", "completed"].includes(cleanup.finally)
  const skipped = describeSkipped(cleanup.remaining, names.reverse(), hasFinally)
  return skipped && <p className="note wait">Terminate skips {skipped}. Cancel does not.</p>
}

interface CleanupProps {
  execution: Execution
  onChoose: (step: string, path?: number[]) => void
  onDone: () => void
}

export function CleanupStatus({ execution, onChoose, onDone }: CleanupProps) {
  const [resolving, setResolving] = useState<StepPlace>()
  const { cleanup } = execution
  if (!cleanup) return null
  const { compensation, compensated, remaining, running, failures, in_doubt } = cleanup
  const link = (place: StepPlace) => (
    <button className="link strong" onClick={() => onChoose(place.step, place.path)}>
      {nameOf(place)}
    </button>
  )
  const total = compensation === "skipped" ? remaining : 0
  const skipped = describeSkipped(total, cleanup.skipped.map(nameOf), cleanup.finally === "skipped")
  const isFinally = ({ step }: StepPlace) =>
    execution.steps?.some((one) => one.id === step && one.phase === "finally")
  const items = [
    !ENDED.has(execution.status) && cleanup.outcome === "failed" && execution.error && (
      <>
        <b>{execution.error.place ?? execution.error.node ?? "The execution"}</b> failed:{" "}
        <Masked text={execution.error.message} />
      </>
    ),
    ...failures.map((failure) => (
      <>
        <b className="bad">{isFinally(failure) ? "Finally step failed." : "Compensation failed."}</b>{" "}
        {link(failure)}
        {!isFinally(failure) && " has not been undone"}: <Masked text={failure.error.message} />{" "}
        {failure.dead_letter && (
          <a className="button" href={href(["dead-letters"], { letter: failure.dead_letter })}>
            View dead letter
          </a>
        )}
      </>
    )),
    cleanup.truncated && "Only the first 100 steps of each kind are listed.",
    ...in_doubt.map((write) => (
      <>
        {link(write)} is in doubt: it may have taken effect. The execution waits until you resolve it.{" "}
        <IfPermitted may="executions:operate">
          <button onClick={() => setResolving(write)}>Resolve…</button>
        </IfPermitted>
      </>
    )),
    compensation === "running" && running && (
      <>
        Compensating {link(running)}
        {running.child && (
          <>
            {" "}
            in child <ExecutionId id={running.child} href={href(["executions", running.child])} />
          </>
        )}
        .
      </>
    ),
    cleanup.finally === "running" && "Running the finally steps.",
    execution.status === "terminated" && skipped && <b>Terminate skipped {skipped}.</b>,
    (compensated > 0 || isCompensated(execution)) && (
      <>
        {pluralize(compensated, "step")} compensated
        {remaining > 0 && cleanup.outcome && !ENDED.has(execution.status) && `, ${remaining} remaining`}.{" "}
        {isCompensated(execution) &&
          "A compensated execution cannot be retried. Start the workflow again instead."}
      </>
    ),
  ].filter(Boolean)
  const isBad = failures.length > 0 || compensation === "skipped"
  const Icon = isBad || in_doubt.length ? TriangleAlert : Undo2
  return (
    <>
      {items.length > 0 && (
        <div
          className={isBad ? "why bad" : in_doubt.length ? "why" : "why good"}
          role="status"
          aria-label="Cleanup"
        >
          <Icon size={16} aria-hidden="true" />
          <ul>
            {items.map((item, index) => (
              <li key={index}>{item}</li>
            ))}
          </ul>
        </div>
      )}
      {resolving && (
        <ResolveDialog
          id={execution.id}
          write={resolving}
          onClose={() => setResolving(undefined)}
          onDone={onDone}
        />
      )}
    </>
  )
}

interface ResolveProps {
  id: string
  write: StepPlace
  onClose: () => void
  onDone: () => void
}

function ResolveDialog({ id, write, onClose, onDone }: ResolveProps) {
  const [finding, setFinding] = useState("")
  const [result, setResult] = useState<Json>()
  const key = useDiagnosis(id)?.writes?.find(
    (one) => one.execution_id === id && nameOf(one) === nameOf(write),
  )?.key
  const tookEffect = finding === "effect"
  const resolve = async () => {
    await post(apiPath("executions", id, "steps", write.step, "resolve"), {
      path: write.path,
      took_effect: tookEffect,
      result: tookEffect ? await uploadFilesIfLarge(result ?? null) : undefined,
      reason: "from the console",
    })
    onDone()
    return "Write resolved"
  }
  return (
    <Dialog title={`Resolve ${nameOf(write)}`} onClose={onClose}>
      <Form work={resolve} onDone={onClose}>
        <p>
          Check in the other system whether this write took effect. It is compensated only if it did.{" "}
          {key && (
            <>
              Its idempotency key is <code>{key}</code>.
            </>
          )}
        </p>
        <SelectField
          label="Outcome of the write"
          required
          value={finding}
          onText={setFinding}
          options={[
            ["", "Select…"],
            ["effect", "It took effect"],
            ["none", "It did not take effect"],
          ]}
        />
        {tookEffect && (
          <JsonField
            label="Result"
            value={result}
            onChange={setResult}
            placeholder="null"
            hint="Enter a JSON value. The compensation reads it as input.result."
          />
        )}
        <footer>
          <button className="primary">Resolve</button>
        </footer>
      </Form>
    </Dialog>
  )
}
