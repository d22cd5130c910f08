/** Shows a definition's validation errors and warnings, each with its step. */

import { IfPermitted } from "../session"
import { renderInlineCode } from "./basics"
import type { Remedy } from "./remedies"
import type { ValidationIssue, ValidationResult } from "./useValidation"

const SHOWN_MAX = 20

type FindingLists = Partial<Pick<ValidationResult, "errors" | "obstacles" | "warnings">>

/** Return all findings, most severe first. */
const allOf = ({ errors = [], obstacles = [], warnings = [] }: FindingLists = {}) => [
  ...[...errors, ...obstacles].map((one) => ({ ...one, look: "bad" })),
  ...warnings.map((one) => ({ ...one, look: "wait" })),
]

export const RemedyLink = ({ remedy }: { remedy: Remedy | undefined }) =>
  remedy && (
    <IfPermitted may="workflows:write">
      <a className="remedy" href={remedy.target}>
        {remedy.title}
      </a>
    </IfPermitted>
  )

/** Render a finding's message, prefixed with its field unless the message already names it. */
function describeFinding({ step, path, message, remedy }: ValidationIssue) {
  const place = step ? path.replace(/^data\.?/, "") : path
  const lacksSubject = !!place && /^(is|has|must) /.test(message)
  const namesField = !lacksSubject && message.includes(place.split(/[.[]/).at(-1)!)
  const text = namesField ? message : `${place}: ${message}`
  return (
    <>
      {renderInlineCode(remedy ? text.replace(/\.?$/, ". ") : text)}
      <RemedyLink remedy={remedy} />
    </>
  )
}

interface FindingsProps {
  verdict: FindingLists
  onChoose: (step: string) => void
  /** Turns an unknown key, which no form shows, into a note that the node ignores. */
  onIgnoreKey?: (path: string) => void
}

export function Findings({ verdict, onChoose, onIgnoreKey }: FindingsProps) {
  const all = allOf(verdict)
  return (
    <ul>
      {all.slice(0, SHOWN_MAX).map((one, place) => (
        <li key={place} className={one.look}>
          {one.step && (
            <button className="link strong" onClick={() => onChoose(one.step)}>
              {one.step}
            </button>
          )}{" "}
          {describeFinding(one)}{" "}
          {one.unknownKey && onIgnoreKey && (
            <button
              className="link"
              title="Add _ to the start of its name"
              onClick={() => onIgnoreKey(one.unknownKey!)}
            >
              Ignore this key
            </button>
          )}
        </li>
      ))}
      {all.length > SHOWN_MAX && <li>{all.length - SHOWN_MAX} more</li>}
    </ul>
  )
}

/** Shows the findings of one step, next to its settings. */
export function StepFindings({ verdict, step }: { verdict: FindingLists | undefined; step: string }) {
  return allOf(verdict)
    .filter((one) => one.step === step)
    .map((one, place) => (
      <p key={place} className={`note ${one.look}`}>
        {describeFinding(one)}
      </p>
    ))
}

/** Return the error or warning to show on each step of the canvas. */
export function stepMarkersOf(
  verdict: FindingLists | undefined,
): Map<string, { problem?: string; warning?: string }> {
  const markers = new Map<string, { problem?: string; warning?: string }>()
  for (const { step, message, look } of allOf(verdict).reverse())
    markers.set(step, look === "bad" ? { problem: message } : { warning: message })
  return markers
}
