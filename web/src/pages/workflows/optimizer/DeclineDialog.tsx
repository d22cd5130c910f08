/** A dialog that declines a suggestion, with a reason that other users can see. */

import { useState } from "react"
import { apiPath, post } from "../../../api"
import { Dialog } from "../../../components/basics"
import { Form } from "../../../components/Form"
import { TextField } from "../../../components/fields/SimpleFields"
import type { OptimizerState, Suggestion } from "./types"
import { renderSuggestionText } from "./descriptions"

export interface SuggestionDialogProps {
  one: Suggestion
  /** The optimizer's state when the dialog was opened. */
  of: OptimizerState
  onDone: () => void
  onClose: () => void
}

export function DeclineDialog({ one, of: { id }, onDone, onClose }: SuggestionDialogProps) {
  const [reason, setReason] = useState("")
  const decline = async () => {
    await post(apiPath("workflows", id, "suggestions", `${one.number}`, "decline"), { reason })
    onDone()
    return "Suggestion declined"
  }
  return (
    <Dialog title={`Decline suggestion ${one.number}`} onClose={onClose}>
      <Form work={decline} onDone={onClose}>
        <p>
          <b className="strong">{renderSuggestionText(one.title)}</b> will be suggested again only if the
          evidence for it doubles.
        </p>
        <TextField
          label="Reason"
          maxLength={1000}
          value={reason}
          onText={setReason}
          hint="Shown to other users under Past suggestions."
        />
        <footer>
          <button className="primary">Decline</button>
        </footer>
      </Form>
    </Dialog>
  )
}
