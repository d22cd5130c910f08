/** What several tabs of the page have. */

import type { ReactNode } from "react"
import { fullMoment, several } from "../../format"
import { ExecutionId } from "../../parts/basics"
import { TextField } from "../../parts/SimpleFields"
import { href } from "../../route"

/** What an erasure takes. */
export interface Tally {
  executions: number
  items: number
  values: number
  shared: number
  classes: string[]
  hosts: string[]
  more_hosts: boolean
}

/** `2 executions, 1 kept value`; empty where there is nothing. */
export const amountOf = ({ executions, items, values }: Partial<Tally>) =>
  [
    executions && several(executions, "execution"),
    items && several(items, "loop item"),
    values && several(values, "kept value"),
  ]
    .filter(Boolean)
    .join(", ")

export const hostsOf = ({ hosts, more_hosts }: Tally) => hosts.join(", ") + (more_hosts ? " and more" : "")

const days = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" })
const minutes = new Intl.DateTimeFormat(undefined, {
  dateStyle: "medium",
  timeStyle: "short",
  hourCycle: "h23",
})

/** With its year: data is kept for many. */
export const When = ({ time, isExact = false }: { time: string | null; isExact?: boolean }) =>
  time ? <time title={fullMoment(time)}>{(isExact ? minutes : days).format(new Date(time))}</time> : "–"

/** An execution, or the key of a kept value. */
export const Where = ({ id, isKept }: { id: string; isKept: boolean }) =>
  isKept ? <code>{id}</code> : <ExecutionId id={id} href={href(["executions", id])} />

export function Listing({ label, head, children }: { label: string; head: string[]; children: ReactNode }) {
  return (
    <div className="scroll" role="region" aria-label={label} tabIndex={0}>
      <table className="plain">
        <thead>
          <tr>
            {head.map((title) => (
              <th key={title}>{title || <span className="unseen">Actions</span>}</th>
            ))}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  )
}

interface CheckProps {
  label: string
  hint?: string
  isOn: boolean
  onChange: (isOn: boolean) => void
  required?: boolean
}

export function Check({ label, hint, isOn, onChange, required }: CheckProps) {
  return (
    <div className="field">
      <label>
        <input type="checkbox" required={required} checked={isOn} onChange={() => onChange(!isOn)} /> {label}
      </label>
      <small>{hint}</small>
    </div>
  )
}

export const WhyField = (props: { value: string; onText: (text: string) => void; placeholder: string }) => (
  <TextField
    {...props}
    label="Why"
    required
    hint="A date or a case number. It is kept, so do not name the person."
  />
)
