/**
 * Formats and parses a calendar's closures, one per line:
 *
 *     2027-12-24 Christmas Eve
 *     2027-12-20T18:00 to 2027-12-27T06:00 freeze
 */

export interface Closure {
  on?: string
  from?: string
  to?: string
  why?: string
}

export const formatClosure = ({ on, from, to, why }: Closure) =>
  [on ?? `${from?.trim().replace(" ", "T")} to ${to?.trim().replace(" ", "T")}`, why]
    .filter(Boolean)
    .join(" ")

const DAY = String.raw`\d{4}-\d\d-\d\d`
/** Matches a range with spaces instead of `T`, such as `2027-12-20 18:00 to 2027-12-27 06:00`. */
const SPACED_RANGE = new RegExp(`^(${DAY}) +([\\d:]+) +(to|until|-|–) +(${DAY}) +(\\d\\d?:\\d\\d)(?!\\S)`)

/** Parse one closure per line. The node validates the dates and times. */
export function parseClosures(text: string): Closure[] {
  const lines = text.split(/\r?\n/).map((line) => line.trim().replace(SPACED_RANGE, "$1T$2 $3 $4T$5"))
  return lines.filter(Boolean).map((line) => {
    const [, first, last, why] = /^(\S+)(?:\s+(?:to|until|-|–)\s+(\d\S*))?\s*(.*)$/s.exec(line)!
    return { ...(last ? { from: first, to: last } : { on: first }), ...(why ? { why } : {}) }
  })
}

const endOf = ({ on, from, to }: Closure) => to ?? on ?? from ?? ""

/** Return the closures that have not ended, earliest first. */
export const upcomingClosures = (closed: Closure[], today: string) =>
  closed
    .filter((one) => endOf(one) >= today)
    .sort((one, other) => ((one.on ?? one.from!) < (other.on ?? other.from!) ? -1 : 1))
