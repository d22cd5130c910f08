/** The page header of a trigger, with the actions that all kinds share. */

import { Pause, Pencil, Trash2 } from "lucide-react"
import { type ReactNode, useState } from "react"
import { apiPath, post } from "../../api"
import { ActionButton, ConfirmDialog } from "../../components/Confirmation"
import { DeleteDialog } from "../../components/DeleteDialog"
import { TextArea } from "../../components/fields/TextArea"
import { go, href } from "../../route"
import { IfPermitted } from "../../session"
import { TRIGGER_KINDS, triggerKindOf } from "../../triggers/useWorkflowTriggers"
import { pauseEffect, type Schedule } from "./schedules/types"

interface TriggerHeaderProps {
  schedule: Schedule
  /** An extra button for operators, placed before Pause. The buttons in `children` come last. */
  before?: ReactNode
  children: ReactNode
}

export function TriggerHeader({ schedule, before, children }: TriggerHeaderProps) {
  const { name, definition, paused, trigger } = schedule
  const { label, icon: Icon } = TRIGGER_KINDS[triggerKindOf(definition.when)]
  const [dialog, setDialog] = useState<"pause" | "delete">()
  const close = () => setDialog(undefined)
  const resume = () => post(apiPath("schedules", name, "resume"), { reason: "" })
  return (
    <>
      <header className="top">
        <div>
          <a className="crumb" href={href(["triggers"])}>
            Triggers
          </a>
          <h1>{name}</h1>
          <span className="tag">
            <Icon size={12} aria-hidden="true" /> {label}
          </span>
          {definition.description && <em>{String(definition.description)}</em>}
        </div>
        <div className="actions">
          <IfPermitted may="workflows:write">
            <button
              className="quiet"
              aria-label={`Delete ${label.toLowerCase()}`}
              onClick={() => setDialog("delete")}
            >
              <Trash2 size={14} aria-hidden="true" />
            </button>
            <a className="button" href={href(["triggers", name], { edit: "1" })}>
              <Pencil size={13} aria-hidden="true" /> Edit
            </a>
          </IfPermitted>
          <IfPermitted may="executions:operate">
            {before}
            {paused ? (
              <ActionButton work={resume} done={`${label} resumed`}>
                Resume
              </ActionButton>
            ) : (
              <button onClick={() => setDialog("pause")}>
                <Pause size={13} aria-hidden="true" /> Pause…
              </button>
            )}
          </IfPermitted>
          {children}
        </div>
      </header>
      {dialog === "pause" && <PauseDialog schedule={schedule} onClose={close} />}
      {dialog === "delete" && (
        <DeleteDialog
          title={`Delete ${name}`}
          path={apiPath("schedules", name)}
          done={`${label} deleted`}
          forceLabel="Delete even though deliveries are queued"
          onDone={() => go(["triggers"])}
          onClose={close}
        >
          <p>
            {"hook" in definition.when && "Its URL stops working. "}Running executions continue, and queued
            runs are cancelled.
            {trigger?.has_positions && " Its read positions are discarded."}
          </p>
        </DeleteDialog>
      )}
    </>
  )
}

function PauseDialog({ schedule, onClose }: { schedule: Schedule; onClose: () => void }) {
  const { name } = schedule
  const [reason, setReason] = useState("")
  const pause = async () => {
    await post(apiPath("schedules", name, "pause"), { reason })
    return "Trigger paused"
  }
  return (
    <ConfirmDialog title={`Pause ${name}`} button="Pause" isSafe work={pause} onClose={onClose}>
      <p>Running executions continue. {pauseEffect(schedule)}</p>
      <TextArea
        label="Reason"
        text={reason}
        onText={setReason}
        hint="Optional. Shown while the trigger is paused."
        isLine
      />
    </ConfirmDialog>
  )
}
