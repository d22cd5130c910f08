/** The dialog that erases a data subject's data. It can be submitted only after the dry run is displayed. */

import { useEffect, useState } from "react"
import { apiFetch, post, type Problem, jsonPostInit } from "../../api"
import { count, pluralize } from "../../format"
import { ClassTags } from "../../masks/Masked"
import { More, ProblemNote } from "../../components/basics"
import { ConfirmDialog } from "../../components/Confirmation"
import { useIdempotencyKey } from "../../components/Form"
import { go } from "../../route"
import {
  formatErasureCounts,
  Checkbox,
  formatHosts,
  type ErasureCounts,
  DataReference,
  JustificationField,
} from "./components"

interface Preview {
  found: ErasureCounts
  live: number
  held: number
  holds: string[]
  shared: { execution: string | null; workflow_id: string | null; key: string | null }[]
  fingerprint: string
}

const PATH = "/v1/data/erasures"
const SHARED_SHOWN = 10

export function EraseDialog({
  subject,
  onRequested,
  onClose,
}: {
  subject: string
  onRequested: () => void
  onClose: () => void
}) {
  const [preview, setPreview] = useState<Preview>()
  const [problem, setProblem] = useState<Problem>()
  const [why, setWhy] = useState("")
  const [now, setNow] = useState(false)
  const [shared, setShared] = useState(false)
  const keyOf = useIdempotencyKey()
  const loadPreview = () => void post<Preview>(PATH, { subject, dry_run: true }).then(setPreview, setProblem)
  useEffect(loadPreview, [subject])
  const erase = async () => {
    const body = { subject, why, now, shared }
    const init = jsonPostInit(body)
    const response = await apiFetch(PATH, {
      ...init,
      headers: { ...init.headers, "Idempotency-Key": keyOf(body) },
    }).catch((error: Problem) => {
      if (error.code === "data_shared") loadPreview() // shared data has appeared since the dry run
      throw error
    })
    const { id } = await response.json()
    onRequested()
    go(["privacy"], { tab: "requests", erasure: id })
    return `Erasure ${id} requested`
  }
  return (
    <ConfirmDialog
      title="Erase this person's data"
      button="Erase permanently"
      work={erase}
      disabled={!preview}
      onClose={onClose}
    >
      <div role="status">
        {preview ? <ErasureImpact subject={subject} preview={preview} /> : !problem && <p>Counting…</p>}
      </div>
      <p className="hint">
        Only classified data is erased. Unclassified copies, such as an identifier in an execution's tags or
        in an input without a data class, remain. To find them, use <b>Search unclassified data</b> before you
        erase.
      </p>
      <ProblemNote problem={problem} />
      <JustificationField value={why} onText={setWhy} placeholder="Request of 3 March" />
      {!!preview?.found.shared && (
        <Checkbox
          label="Also erase data that is shared with other data subjects"
          required
          isOn={shared}
          onChange={setShared}
        />
      )}
      <Checkbox
        label="Erase immediately"
        hint="Terminates running executions and scrubs the disks without waiting for other erasures."
        isOn={now}
        onChange={setNow}
      />
      {preview && (
        <p>
          <small>
            If approval is required, approvers see <code>{preview.fingerprint}</code> instead of the person's
            identifier.
          </small>
        </p>
      )}
    </ConfirmDialog>
  )
}

function ErasureImpact({
  subject,
  preview: { found, live, held, holds, shared },
}: {
  subject: string
  preview: Preview
}) {
  if (!formatErasureCounts(found))
    return (
      <p>
        No classified data was found for <b>{subject}</b>. You can still run the erasure to get a receipt that
        confirms this.
      </p>
    )
  return (
    <>
      <p>
        This erases the <ClassTags classes={found.classes} /> data of <b>{subject}</b> in{" "}
        <b>{formatErasureCounts(found)}</b>. It cannot be undone.
      </p>
      {found.hosts.length > 0 && (
        <p>The data was sent to {formatHosts(found)}. Notify these recipients of the erasure.</p>
      )}
      {live > 0 && (
        <p className="note wait">
          The erasure waits for {pluralize(live, "running execution")} to end, unless you erase immediately.
        </p>
      )}
      {held > 0 && (
        <p className="note wait">
          Under legal hold ({holds.join(", ")}): {count(held)} of these. Their data will be masked, and then
          erased when the last hold is released.
        </p>
      )}
      {found.shared > 0 && (
        <div className="note wait">
          Data of other data subjects will also be erased in:
          <ul>
            {shared.slice(0, SHARED_SHOWN).map(({ execution, workflow_id, key }, place) => (
              <li key={place}>
                {workflow_id} <DataReference id={execution ?? key ?? ""} isKeyValue={!execution} />
              </li>
            ))}
          </ul>
          <More left={found.shared - SHARED_SHOWN} of="location" />
        </div>
      )}
    </>
  )
}
