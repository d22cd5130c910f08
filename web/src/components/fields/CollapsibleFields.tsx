/** Fields that are folded, unless something is said there, or is wrong. */

import { type ReactNode, useState } from "react"
import { Collapsible } from "../basics"

interface CollapsibleFieldsProps {
  title: ReactNode
  /** When the form is opened. */
  isSaid?: boolean
  isWrong: boolean
  children: ReactNode
}

export function CollapsibleFields({ title, isSaid, isWrong, children }: CollapsibleFieldsProps) {
  const [errorCount, setErrorCount] = useState(0)
  const [wasWrong, setWasWrong] = useState(false)
  if (isWrong !== wasWrong) {
    setWasWrong(isWrong)
    if (isWrong) setErrorCount(errorCount + 1)
  }
  return (
    // Each refusal opens it. What is mended there stays open, with the cursor where it is.
    <Collapsible key={errorCount} title={title} open={isSaid || errorCount > 0}>
      {children}
    </Collapsible>
  )
}
