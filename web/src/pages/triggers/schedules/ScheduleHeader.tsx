/** The page header of a schedule, with the actions that all kinds of trigger share. */

import { Pause, Pencil, Trash2 } from "lucide-react"
import { type ReactNode, useState } from "react"
import { apiPath, post, send } from "../../../api"
import { runWithToast, Dialog } from "../../../components/basics"
import { Form } from "../../../components/Form"
import { TextArea } from "../../../components/fields/TextArea"
import { go, href } from "../../../route"
import { IfPermitted } from "../../../session"
import { pauseEffect, type Schedule } from "./types"

interface ScheduleHeaderProps {
  schedule: Schedule
  reload: () => void
  /** An extra button for operators, placed before Pause. The buttons in `children` come last. */
  before: ReactNode
  children: ReactNode
}

export function ScheduleHeader({ schedule, reload, before, children }: ScheduleHeaderProps) {
  const { name, definition, paused, trigger } = schedule
  const [dialog, setDialog] = useState<"pause" | "delete">()
  const close = () => setDialog(undefined)
  const resume = () =>
    void runWithToast(
      trigger ? "It reads on from where it was" : "It starts again, from the next due time on",
      () => post(apiPath("schedules", name, "resume"), { reason: "" }),
    ).then(reload)
  return (
    <>
      <header className="top">
        <div>
          <a className="crumb" href={href(["triggers"])}>
            Schedules
          </a>
          <h1>{name}</h1>
          {definition.description && <em>{String(definition.description)}</em>}
        </div>
        <div className="actions">
          <IfPermitted may="workflows:write">
            <button className="quiet" aria-label="Delete this schedule" onClick={() => setDialog("delete")}>
              <Trash2 size={14} aria-hidden="true" />
            </button>
            <a className="button" href={href(["triggers", name], { edit: "1" })}>
              <Pencil size={13} aria-hidden="true" /> Edit
            </a>
          </IfPermitted>
          <IfPermitted may="executions:operate">
            {before}
            {paused ? (
              <button onClick={resume}>Resume</button>
            ) : (
              <button onClick={() => setDialog("pause")}>
                <Pause size={13} aria-hidden="true" /> Pause…
              </button>
            )}
          </IfPermitted>
          {children}{" "}
        </div>
      </header>
      {dialog === "pause" && <PauseDialog schedule={schedule} reload={reload} onClose={close} />}
      {dialog === "delete" && (
        <Dialog title={`Delete ${name}`} onClose={close}>
          <Form
            onDone={() => go(["triggers"])}
            work={async () => {
              await send("DELETE", apiPath("schedules", name))
              return "Deleted"
            }}
          >
            <p>
              Runs under way go on; those that wait for their turn are cancelled.
              {!trigger && schedule.backlog > 0 && ` This includes its backlog of ${schedule.backlog}.`}
              {trigger?.has_positions && " How far it has read is forgotten."}
            </p>
            <footer>
              <button className="danger">Delete it</button>
            </footer>
          </Form>
        </Dialog>
      )}
    </>
  )
}

function PauseDialog({
  schedule,
  reload,
  onClose,
}: {
  schedule: Schedule
  reload: () => void
  onClose: () => void
}) {
  const { name, trigger } = schedule
  const [reason, setReason] = useState("")
  const pause = async () => {
    await post(apiPath("schedules", name, "pause"), { reason })
    reload()
    return "Paused"
  }
  return (
    <Dialog title={`Pause ${name}`} onClose={onClose}>
      <Form work={pause} onDone={onClose}>
        <p>Running executions continue. {pauseEffect(schedule)}</p>
        <TextArea
          label="Why"
          text={reason}
          onText={setReason}
          hint={trigger ? "" : "stands beside each due time that is skipped"}
          isLine
        />
        <footer>
          <button className="primary">Pause it</button>
        </footer>
      </Form>
    </Dialog>
  )
}
