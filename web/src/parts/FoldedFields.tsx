/** Fields that are folded, unless something is said there, or is wrong. */

import { type ReactNode, useState } from "react"
import { Fold } from "./basics"

interface FoldedFieldsProps {
  title: ReactNode
  /** When the form is opened. */
  isSaid?: boolean
  isWrong: boolean
  children: ReactNode
}

export function FoldedFields({ title, isSaid, isWrong, children }: FoldedFieldsProps) {
  const [refusals, setRefusals] = useState(0)
  const [wasWrong, setWasWrong] = useState(false)
  if (isWrong !== wasWrong) {
    setWasWrong(isWrong)
    if (isWrong) setRefusals(refusals + 1)
  }
  return (
    // Each refusal opens it. What is mended there stays open, with the cursor where it is.
    <Fold key={refusals} title={title} open={isSaid || refusals > 0}>
      {children}
    </Fold>
  )
}
