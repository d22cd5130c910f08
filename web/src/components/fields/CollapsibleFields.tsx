/** A group of fields that is collapsed unless one of them has a value or an error. */

import { type ReactNode, useState } from "react"
import { Collapsible } from "../basics"

interface CollapsibleFieldsProps {
  title: ReactNode
  /** Whether a field had a value when the form was opened. */
  hasValues?: boolean
  isWrong: boolean
  children: ReactNode
}

export function CollapsibleFields({ title, hasValues, isWrong, children }: CollapsibleFieldsProps) {
  const [errorCount, setErrorCount] = useState(0)
  const [wasWrong, setWasWrong] = useState(false)
  if (isWrong !== wasWrong) {
    setWasWrong(isWrong)
    if (isWrong) setErrorCount(errorCount + 1)
  }
  return (
    // Each new error expands the group. Fixing the error neither collapses it nor moves the cursor.
    <Collapsible key={errorCount} title={title} open={hasValues || errorCount > 0}>
      {children}
    </Collapsible>
  )
}
