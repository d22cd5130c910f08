/** A dialog that declines a suggestion, with a reason that other users can see. */

import { useState } from "react"
import { apiPath, post } from "../../../api"
import { ConfirmDialog } from "../../../components/Confirmation"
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
    <ConfirmDialog
      title={`Decline suggestion ${one.number}`}
      button="Decline"
      isSafe
      work={decline}
      onClose={onClose}
    >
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
    </ConfirmDialog>
  )
}
