/** What the node says about a definition, each with the step that it is about. */

import { coded } from "./basics"
import type { Fault, Verdict } from "./useValidation"

const SHOWN = 20

type Lists = Partial<Pick<Verdict, "faults" | "obstacles" | "warnings">>

/** What weighs most comes first. */
const allOf = ({ faults = [], obstacles = [], warnings = [] }: Lists = {}) => [
  ...[...faults, ...obstacles].map((one) => ({ ...one, look: "bad" })),
  ...warnings.map((one) => ({ ...one, look: "wait" })),
]

/** With the name of its field, where the message does not say it. */
function told({ step, path, message }: Fault) {
  const place = step ? path.replace(/^data\.?/, "") : path
  const lacksSubject = !!place && /^(is|has|must) /.test(message)
  const isSaid = !lacksSubject && message.includes(place.split(/[.[]/).at(-1)!)
  return coded(isSaid ? message : `${place}: ${message}`)
}

interface FindingsProps {
  verdict: Lists
  onChoose: (step: string) => void
}

export function Findings({ verdict, onChoose }: FindingsProps) {
  const all = allOf(verdict)
  return (
    <ul>
      {all.slice(0, SHOWN).map((one, place) => (
        <li key={place} className={one.look}>
          {one.step && (
            <button className="link strong" onClick={() => onChoose(one.step)}>
              {one.step}
            </button>
          )}{" "}
          {told(one)}
        </li>
      ))}
      {all.length > SHOWN && <li>{all.length - SHOWN} more</li>}
    </ul>
  )
}

/** What is said of one step, beside its settings. */
export function StepFindings({ verdict, step }: { verdict: Lists | undefined; step: string }) {
  return allOf(verdict)
    .filter((one) => one.step === step)
    .map((one, place) => (
      <p key={place} className={`note ${one.look}`}>
        {told(one)}
      </p>
    ))
}

/** How each step is marked on the canvas. */
export function marksOf(verdict: Lists | undefined): Map<string, { problem?: string; warning?: string }> {
  const marks = new Map<string, { problem?: string; warning?: string }>()
  for (const { step, message, look } of allOf(verdict).reverse())
    marks.set(step, look === "bad" ? { problem: message } : { warning: message })
  return marks
}
