/** Renders text with its masks shown as grey tags. */

import { Fragment, type ReactNode } from "react"
import { isClass, mayReveal, useDataClasses } from "./dataClasses"
import { isMask, type Mask, masksIn, mayHaveMasks } from "./masks"

const MASK_EXPLANATIONS: Record<string, string> = {
  erased: "Permanently erased",
  held: "Retained under a legal hold. Viewing it requires the data:held permission.",
  reason: "You must enter a reason to view this data class.",
  no: "The cluster has no key to decrypt this value.",
}

const titleOf = (mask: Mask) =>
  MASK_EXPLANATIONS[mask.why.split(" ")[0]] ??
  (mayReveal(mask)
    ? "Masked. To reveal it, click Show values here or on the execution's page."
    : "Masked. You do not have permission to view this data class.")

interface MaskedProps {
  text: string | null | undefined
  /** The quotation mark to put around the text, unless the whole text is one mask. */
  quote?: string
}

export function Masked({ text, quote = "" }: MaskedProps): ReactNode {
  return text && mayHaveMasks(text) ? (
    <MaskedSegments text={text} quote={quote} />
  ) : (
    quote + (text ?? "") + quote
  )
}

function MaskedSegments({ text, quote }: { text: string; quote: string }) {
  useDataClasses()
  const shown = isMask(text, isClass) ? text : quote + text + quote
  const masks = masksIn(shown, isClass)
  return (
    <span>
      {shown.slice(0, masks[0]?.at)}
      {masks.map((mask, index) => (
        <Fragment key={index}>
          <span className="mask" title={titleOf(mask)}>
            {mask.text}
          </span>
          {shown.slice(mask.at + mask.text.length, masks[index + 1]?.at)}
        </Fragment>
      ))}
    </span>
  )
}

export const ClassTags = ({ classes }: { classes: string[] }) =>
  classes.map((name) => (
    <Fragment key={name}>
      <span className="mask">{name}</span>{" "}
    </Fragment>
  ))
