/** The toolbar that acts on the selected executions. */

import { useState } from "react"
import { apiPath, ENDED, type ExecutionSummary, post } from "../../../api"
import { ActionButton, ConfirmDialog } from "../../../components/Confirmation"
import { count, pluralize } from "../../../format"
import { useQuery } from "../../../live"
import { changeEach, REASON } from "./changeEach"
import { RecoveryDialog, type RecoveryVerb } from "./RecoveryDialog"

interface DeadLetterPage {
  dead_letters: { execution_id: string }[]
  cursor: string | null
}

type Verb = RecoveryVerb | "Cancel" | "Redrive dead letters"

const RECOVERY_VERBS: RecoveryVerb[] = ["Retry", "Resolve", "Fork"]

export function BulkActions({ rows, onClear }: { rows: ExecutionSummary[]; onClear: () => void }) {
  // A dialog acts on the rows that it was opened for, although the list changes meanwhile.
  const [dialog, setDialog] = useState<{ verb: Verb; rows: ExecutionSummary[] }>()
  const having = (...statuses: string[]) => rows.filter(({ status }) => statuses.includes(status))
  const live = rows.filter(({ status }) => !ENDED.has(status))
  const { data: letters } = useQuery<DeadLetterPage>(live.length ? "/v1/dead-letters?limit=500" : null)
  const withLetters = live.filter(
    ({ id }) => letters?.cursor || letters?.dead_letters.some(({ execution_id }) => execution_id === id),
  )
  const send = (chosen: ExecutionSummary[], verb: string, done: string) =>
    changeEach(idsOf(chosen), done, (id, consent) =>
      post(apiPath("executions", id, verb), { ...REASON, ...consent }),
    )
  const redrive = (chosen: ExecutionSummary[]) =>
    changeEach(idsOf(chosen), "redriven", async (execution, consent) => {
      const { done } = await post<{ done: number }>("/v1/dead-letters:redrive", { execution, ...consent })
      if (!done) throw new Error("it has no dead letters")
    })
  const immediate = (title: string, chosen: ExecutionSummary[], done: string) => (
    <ActionButton
      disabled={!chosen.length}
      done=""
      work={() => send(chosen, title.toLowerCase(), done)}
      onDone={onClear}
    >
      {title} {chosen.length || ""}
    </ActionButton>
  )
  const opener = (verb: Verb, chosen: ExecutionSummary[]) => (
    <button key={verb} disabled={!chosen.length} onClick={() => setDialog({ verb, rows: chosen })}>
      {verb}
      {chosen.length && verb !== "Redrive dead letters" ? ` ${chosen.length}` : ""}…
    </button>
  )
  const close = () => setDialog(undefined)
  const finish = () => {
    close()
    onClear()
  }
  return (
    <>
      {rows.length > 0 && (
        <div className="bulk" role="toolbar" aria-label="Selected executions">
          <strong>{count(rows.length)} selected</strong>
          {RECOVERY_VERBS.map((verb) => opener(verb, having("failed")))}
          {immediate("Pause", having("queued", "running", "waiting"), "paused")}
          {immediate("Resume", having("paused"), "resumed")}
          {opener("Cancel", having("queued", "running", "waiting", "paused"))}
          {opener("Redrive dead letters", withLetters)}
          <button className="quiet" onClick={onClear}>
            Clear selection
          </button>
        </div>
      )}
      {dialog?.verb === "Cancel" ? (
        <ConfirmDialog
          title={`Cancel ${pluralize(dialog.rows.length, "execution")}?`}
          button={`Cancel ${pluralize(dialog.rows.length, "execution")}`}
          dismiss="Keep running"
          work={() => send(dialog.rows, "cancel", "cancelled").then(() => (finish(), ""))}
          onClose={close}
        >
          <p>
            No new steps start. Running writes finish, and any compensations run. A cancelled execution cannot
            be resumed or retried.
          </p>
        </ConfirmDialog>
      ) : dialog?.verb === "Redrive dead letters" ? (
        <ConfirmDialog
          title={`Redrive the dead letters of ${pluralize(dialog.rows.length, "execution")}?`}
          button="Redrive"
          isSafe
          work={() => redrive(dialog.rows).then(() => (finish(), ""))}
          onClose={close}
        >
          <p>
            Each step runs again, with a new set of attempts. You are asked before an in-doubt write is sent
            again.
          </p>
        </ConfirmDialog>
      ) : (
        dialog && <RecoveryDialog verb={dialog.verb} rows={dialog.rows} onClose={close} onDone={finish} />
      )}
    </>
  )
}

const idsOf = (rows: ExecutionSummary[]) => rows.map(({ id }) => id)
