/** The buttons that act on a whole execution, such as Retry, Pause, Fork and Stop. */

import { GitFork, Pause, Pencil, Play, RotateCcw, Square } from "lucide-react"
import { type ReactNode, useState } from "react"
import {
  apiPath,
  type Definition,
  ENDED,
  holdsMessage,
  type Execution,
  get,
  type Json,
  post,
} from "../../api"
import { postWithConsent } from "../../consent"
import { ShowButton } from "../../masks/RevealScope"
import { Dialog, showToast } from "../../components/basics"
import { ActionButton, ConfirmDialog, DecisionButton } from "../../components/Confirmation"
import { Form } from "../../components/Form"
import { StartLiveDialog } from "../../components/StartDialog"
import { TextArea } from "../../components/fields/TextArea"
import { href } from "../../route"
import { IfPermitted, usePermission } from "../../session"
import { isCompensated, TerminateWarning } from "./Cleanup"
import { ContinueButton } from "./ContinueButton"
import { isAtBreakpoint, type StepStates } from "./replay"
import { functionStepOf } from "../../code/source"
import { SignalDialog } from "./SignalDialog"
import type { DiagnosisResponse } from "./Diagnosis"
import { isResent, Writes } from "./Writes"

const RETRIED = "Retrying from the failed step"

interface ActionsProps {
  execution: Execution
  inputs: Json
  definition: Definition | undefined
  states: StepStates
  onFork: () => void
}

export function Actions({ execution, inputs, definition, states, onFork }: ActionsProps) {
  const [dialog, setDialog] = useState<"stop" | "signal" | "start">()
  const [retrying, setRetrying] = useState<DiagnosisResponse>()
  const isLive = !ENDED.has(execution.status)
  const send = (verb: string) => postWithConsent(apiPath("executions", execution.id, verb))
  const { id, workflow_id, workflow_version: version } = execution
  // If the writes cannot be listed, the node still asks for consent before it resends one.
  const retry = async () => {
    const why = await get<DiagnosisResponse>(apiPath("executions", id, "why")).catch(() => undefined)
    if (why?.writes.length) return setRetrying(why)
    await send("retry")
    showToast(RETRIED)
  }
  const edit = usePermission("workflows:write") && !functionStepOf(definition) && (
    <a
      className="button"
      href={href(version ? ["editor", workflow_id] : ["editor"], {
        version: version ? `${version}` : undefined,
        execution: id,
      })}
    >
      <Pencil size={13} aria-hidden="true" /> Edit workflow
    </a>
  )
  if (!usePermission("executions:operate"))
    return (
      <div className="actions">
        <ShowButton />
        {edit}
      </div>
    )
  return (
    <div className="actions">
      <ShowButton />
      {edit}
      {execution.status === "failed" && !holdsMessage(execution) && !isCompensated(execution) && (
        <ActionButton className="primary" done="" work={retry}>
          <RotateCcw size={14} aria-hidden="true" /> Retry
        </ActionButton>
      )}
      {isCompensated(execution) && !!version && (
        <IfPermitted may="executions:start">
          <button className="primary" onClick={() => setDialog("start")}>
            <Play size={14} aria-hidden="true" /> Start again…
          </button>
        </IfPermitted>
      )}
      {isLive && execution.status === "paused" && (
        <ActionButton className="primary" done="Execution resumed" work={() => send("resume")}>
          <Play size={14} aria-hidden="true" /> Resume
        </ActionButton>
      )}
      {isLive && (execution.steps ?? []).filter(({ waits_for }) => isAtBreakpoint(waits_for)).length > 1 && (
        <ContinueButton execution={id} />
      )}
      {isLive && !["paused", "cancelling"].includes(execution.status) && (
        <ActionButton
          done="Execution paused. Running steps will finish, and no new steps will start."
          work={() => send("pause")}
        >
          <Pause size={14} aria-hidden="true" /> Pause
        </ActionButton>
      )}
      {isLive && <button onClick={() => setDialog("signal")}>Signal…</button>}
      <button className={holdsMessage(execution) ? "primary" : ""} onClick={onFork}>
        <GitFork size={14} aria-hidden="true" /> Fork…
      </button>
      {isLive && (
        <button className="danger" onClick={() => setDialog("stop")}>
          <Square size={13} aria-hidden="true" /> Stop…
        </button>
      )}
      {retrying && <RetryDialog id={id} why={retrying} onClose={() => setRetrying(undefined)} />}
      {dialog === "signal" && <SignalDialog execution={execution.id} onClose={() => setDialog(undefined)} />}
      {dialog === "stop" && (
        <StopDialog execution={execution} onClose={() => setDialog(undefined)}>
          <TerminateWarning cleanup={execution.cleanup} definition={definition} states={states} />
        </StopDialog>
      )}
      {dialog === "start" && (
        <StartLiveDialog
          id={workflow_id}
          previous={{ inputs, key: execution.business_key }}
          onClose={() => setDialog(undefined)}
        />
      )}
    </div>
  )
}

function RetryDialog({ id, why, onClose }: { id: string; why: DiagnosisResponse; onClose: () => void }) {
  const resends = why.writes.some(isResent)
  const retry = async () => {
    await postWithConsent(apiPath("executions", id, "retry"), resends ? { resend_unknown: true } : {})
    return RETRIED
  }
  return (
    <ConfirmDialog
      title="Retry execution"
      button={resends ? "Retry anyway" : "Retry"}
      isSafe={!resends}
      work={retry}
      onClose={onClose}
    >
      <p>The execution continues from its unfinished steps. Writes that have succeeded are not sent again.</p>
      <Writes writes={why.writes} execution={id} verb="retry" hasMore={why.more_writes} />
    </ConfirmDialog>
  )
}

function StopDialog({
  execution,
  onClose,
  children,
}: {
  execution: Execution
  onClose: () => void
  children: ReactNode
}) {
  const [reason, setReason] = useState("")
  const stop = async (verb: string) => {
    await post(apiPath("executions", execution.id, verb), { reason })
    return verb === "cancel" ? "Cancelling execution" : "Execution terminated"
  }
  return (
    <Dialog title="Stop execution" onClose={onClose}>
      <Form work={stop} onDone={onClose}>
        <p>
          <b>Cancel</b> starts no new steps, waits for running writes, and stores their results.{" "}
          <b>Terminate</b> ends the execution immediately, and records each interrupted write as in doubt.
        </p>
        {children}
        <TextArea
          label="Reason"
          text={reason}
          onText={setReason}
          placeholder="Saved in the execution history"
        />
        <footer>
          <DecisionButton className="danger" value="terminate">
            Terminate
          </DecisionButton>
          <DecisionButton className="primary" value="cancel" disabled={execution.status === "cancelling"}>
            Cancel execution
          </DecisionButton>
        </footer>
      </Form>
    </Dialog>
  )
}
