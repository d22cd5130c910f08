/** Components and helpers that the privacy tabs share. */

import type { ReactNode } from "react"
import { formatUtcTime, pluralize } from "../../format"
import { ExecutionId } from "../../components/basics"
import { TextField } from "../../components/fields/SimpleFields"
import { href } from "../../route"

/** A summary of the data that an erasure removes. */
export interface ErasureCounts {
  executions: number
  items: number
  values: number
  shared: number
  classes: string[]
  hosts: string[]
  more_hosts: boolean
}

/** Format the counts, such as "2 executions, 1 loop item". Return "" if they are all zero. */
export const formatErasureCounts = ({ executions, items, values }: Partial<ErasureCounts>) =>
  [
    executions && pluralize(executions, "execution"),
    items && pluralize(items, "loop item"),
    values && pluralize(values, "stored value"),
  ]
    .filter(Boolean)
    .join(", ")

export const formatHosts = ({ hosts, more_hosts }: ErasureCounts) =>
  hosts.join(", ") + (more_hosts ? " and more" : "")

const dateFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" })
const dateTimeFormat = new Intl.DateTimeFormat(undefined, {
  dateStyle: "medium",
  timeStyle: "short",
  hourCycle: "h23",
})

/** Shows a date with its year, because data can be retained for many years. */
export const DateLabel = ({ time, isExact = false }: { time: string | null; isExact?: boolean }) =>
  time ? (
    <time title={formatUtcTime(time)}>{(isExact ? dateTimeFormat : dateFormat).format(new Date(time))}</time>
  ) : (
    "–"
  )

/** Shows a link to an execution, or a key of the key-value store. */
export const DataReference = ({ id, isKeyValue }: { id: string; isKeyValue: boolean }) =>
  isKeyValue ? <code>{id}</code> : <ExecutionId id={id} href={href(["executions", id])} />

export function ScrollableTable({
  label,
  head,
  children,
}: {
  label: string
  head: string[]
  children: ReactNode
}) {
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

interface CheckboxProps {
  label: string
  hint?: string
  isOn: boolean
  onChange: (isOn: boolean) => void
  required?: boolean
}

export function Checkbox({ label, hint, isOn, onChange, required }: CheckboxProps) {
  return (
    <div className="field">
      <label>
        <input type="checkbox" required={required} checked={isOn} onChange={() => onChange(!isOn)} /> {label}
      </label>
      <small>{hint}</small>
    </div>
  )
}

export const JustificationField = (props: {
  value: string
  onText: (text: string) => void
  placeholder: string
}) => (
  <TextField
    {...props}
    label="Reason"
    required
    hint="For example, a date or case number. The reason is retained, so do not identify the person."
  />
)
