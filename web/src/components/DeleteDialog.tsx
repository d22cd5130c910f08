/** Confirms a deletion. If the resource is in use, it shows the dependents and offers to delete it anyway. */

import { type ReactNode, useState } from "react"
import { type Problem, send } from "../api"
import { sentence } from "../format"
import { ConfirmDialog } from "./Confirmation"
import { CheckField } from "./fields/SimpleFields"

/** The node's last sentence if `force` would delete the resource. The dialog shows a checkbox instead. */
const FORCE_ADVICE = /\. [^.]*`force=true`.*$/

interface DeleteDialogProps {
  title: string
  path: string
  /** The text of the toast. */
  done: string
  button?: string
  forceLabel?: string
  /** Whether the resource is already known to be in use. */
  isUsed?: boolean
  onClose: () => void
  /** Called after the deletion, instead of `onClose`. */
  onDone?: () => void
  children: ReactNode
}

export function DeleteDialog({
  title,
  path,
  done,
  button = "Delete",
  forceLabel = "Delete even though it is in use",
  isUsed = false,
  onDone,
  onClose,
  children,
}: DeleteDialogProps) {
  const [isForced, setForced] = useState(false)
  const [canForce, setCanForce] = useState(false)
  const remove = async () => {
    await send("DELETE", isForced ? `${path}?force=true` : path).catch((problem: Problem) => {
      if (problem.status === 409) {
        setCanForce(FORCE_ADVICE.test(problem.message))
        problem.message = sentence(problem.message.replace(FORCE_ADVICE, ""))
      }
      throw problem
    })
    return done
  }
  return (
    <ConfirmDialog title={title} button={button} work={remove} onClose={onClose} onDone={onDone}>
      {children}
      {(isUsed || canForce) && (
        <CheckField label={forceLabel} value={isForced} onChange={setForced} required={isUsed} />
      )}
    </ConfirmDialog>
  )
}
