/** A text with its masks as grey words. */

import { Fragment, type ReactNode } from "react"
import { isClass, mayOpen, useClasses } from "./classes"
import { isMask, type Mask, masksIn, mayHaveMasks } from "./masks"

const WHYS: Record<string, string> = {
  erased: "Erased for good",
  held: "Kept only because of a hold: seeing it takes data:held",
  reason: "Its class is shown only for a reason",
  no: "The cluster has no key for it",
}

const titleOf = (mask: Mask) =>
  WHYS[mask.why.split(" ")[0]] ??
  (mayOpen(mask)
    ? "Masked: Show opens it, here or on the page of its execution"
    : "Masked: you may not see this class")

interface MaskedProps {
  text: string | null | undefined
  /** Stands around it, unless all of it is one mask. */
  quote?: string
}

export function Masked({ text, quote = "" }: MaskedProps): ReactNode {
  return text && mayHaveMasks(text) ? <Parts text={text} quote={quote} /> : quote + (text ?? "") + quote
}

function Parts({ text, quote }: { text: string; quote: string }) {
  useClasses()
  const shown = isMask(text, isClass) ? text : quote + text + quote
  const masks = masksIn(shown, isClass)
  return (
    <span>
      {shown.slice(0, masks[0]?.at)}
      {masks.map((mask, place) => (
        <Fragment key={place}>
          <span className="mask" title={titleOf(mask)}>
            {mask.text}
          </span>
          {shown.slice(mask.at + mask.text.length, masks[place + 1]?.at)}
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
