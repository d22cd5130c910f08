/** The form of a delete dialog. If the resource is in use, it shows the dependents and offers to delete it anyway. */

import { type ReactNode, useState } from "react"
import { type Problem, send } from "../api"
import { sentence } from "../format"
import { DecisionButton } from "./Confirmation"
import { CheckField } from "./fields/SimpleFields"
import { Form } from "./Form"

/** The node's last sentence if `force` would delete the resource. The form shows a checkbox instead. */
const FORCE_ADVICE = /\. [^.]*`force=true`.*$/

interface DeleteFormProps {
  path: string
  /** The text of the toast. */
  done: string
  button?: string
  forceLabel?: string
  /** Whether the resource is already known to be in use. */
  isUsed?: boolean
  onDone: () => void
  onCancel?: () => void
  children: ReactNode
}

export function DeleteForm({
  path,
  done,
  button = "Delete",
  forceLabel = "Delete even though it is in use",
  isUsed = false,
  onDone,
  onCancel,
  children,
}: DeleteFormProps) {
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
    <Form work={remove} onDone={onDone}>
      {children}
      {(isUsed || canForce) && (
        <CheckField label={forceLabel} value={isForced} onChange={setForced} required={isUsed} />
      )}
      <footer>
        {onCancel && (
          <button type="button" onClick={onCancel}>
            Cancel
          </button>
        )}
        <DecisionButton className="danger">{button}</DecisionButton>
      </footer>
    </Form>
  )
}
