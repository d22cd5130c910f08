/** No to a suggestion, with a reason for the others. */

import { useState } from "react"
import { at, post } from "../../../api"
import { Dialog } from "../../../parts/basics"
import { Form } from "../../../parts/Form"
import { TextField } from "../../../parts/SimpleFields"
import type { Suggested, Suggestion } from "./shapes"
import { shown } from "./wording"

export interface AnswerProps {
  one: Suggestion
  /** As it was when the dialog was opened. */
  of: Suggested
  onDone: () => void
  onClose: () => void
}

export function DeclineDialog({ one, of: { id }, onDone, onClose }: AnswerProps) {
  const [reason, setReason] = useState("")
  const decline = async () => {
    await post(at("workflows", id, "suggestions", `${one.number}`, "decline"), { reason })
    onDone()
    return "Declined"
  }
  return (
    <Dialog title={`No to suggestion ${one.number}`} onClose={onClose}>
      <Form work={decline} onDone={onClose}>
        <p>
          <b className="strong">{shown(one.title)}</b> comes back only when its evidence has doubled.
        </p>
        <TextField
          label="Reason"
          maxLength={1000}
          value={reason}
          onText={setReason}
          hint="Others see it among the earlier ones."
        />
        <footer>
          <button className="primary">Decline it</button>
        </footer>
      </Form>
    </Dialog>
  )
}
