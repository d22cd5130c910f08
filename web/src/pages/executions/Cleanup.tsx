/** Shows the state of an execution's compensations and finally steps, and the actions that unblock them. */

import { TriangleAlert, Undo2 } from "lucide-react"
import { type Cleanup, type Definition, ENDED, type Execution, type Json, type StepPlace } from "../../api"
import { pluralize } from "../../format"
import { undoOf } from "../../graph/handlers"
import { Masked } from "../../masks/Masked"
import { ExecutionId } from "../../components/basics"
import { href } from "../../route"
import { useDiagnosis } from "./Diagnosis"
import { keyOf, type StepStates } from "./replay"
import { ResolveButton } from "./ResolveDialog"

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
}

export function CleanupStatus({ execution, onChoose }: CleanupProps) {
  const { id, cleanup } = execution
  const writes = useDiagnosis(cleanup?.in_doubt.length ? id : null)?.writes
  if (!cleanup) return null
  const keyOfWrite = (place: StepPlace) =>
    writes?.find((one) => one.execution_id === id && nameOf(one) === nameOf(place))?.key ?? null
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
        <ResolveButton
          key={nameOf(write)}
          execution={id}
          write={{ ...write, execution_id: id, key: keyOfWrite(write) }}
        />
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
    items.length > 0 && (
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
    )
  )
}
