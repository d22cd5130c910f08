/** Components and helpers that the audit tabs share. */

import { count, formatUtcTime, formatTime } from "../../format"
import { href, useRoute } from "../../route"

export type RecordRange = [first: number, last: number]

export const formatRanges = (ranges: RecordRange[]) =>
  ranges
    .map(([first, last]) => (first < last ? `${count(first)} to ${count(last)}` : count(first)))
    .join("; ")

const dateFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" })

/** Shows a timestamp, or only its date if it is from another year. */
export function AuditTime({ time }: { time: string | number }) {
  const isOld = new Date(time).getFullYear() !== new Date().getFullYear()
  return (
    <time title={formatUtcTime(time)}>{isOld ? dateFormat.format(new Date(time)) : formatTime(time)}</time>
  )
}

/** A link that opens a record in a dialog over the current tab. */
export function RecordLink({ number }: { number: number }) {
  const query = new URLSearchParams(useRoute().query)
  query.set("record", `${number}`)
  return (
    <a href={href(["audit"], query)} aria-label={`Record ${number}`}>
      {number}
    </a>
  )
}
