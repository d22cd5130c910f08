/** Converts between local times in a time zone and RFC 3339 timestamps. */

const MINUTE = 60_000
const DAY = 24 * 60 * MINUTE

export const browserTimeZone = () => Intl.DateTimeFormat().resolvedOptions().timeZone || "UTC"

export const zones = () => [...new Set(["UTC", ...Intl.supportedValuesOf("timeZone")])]

/** Return a zone's UTC offset in minutes at an instant. RFC 3339 cannot express the seconds of historical offsets. */
function offsetAt(instant: number, timeZone: string): number {
  const shown = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" }).format(instant)
  const [, sign, hours, minutes] = /GMT([+-])(\d\d):(\d\d)/.exec(shown) ?? []
  return sign ? Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) : 0
}

function formatOffset(offset: number): string {
  if (!offset) return "Z"
  return `${offset < 0 ? "-" : "+"}${new Date(Math.abs(offset) * MINUTE).toISOString().slice(11, 16)}`
}

/**
 * Return the timestamps of a local time such as `2026-10-25T02:30`, in order. There are two if clocks go back over
 * it, and none if they skip it.
 */
export function timestampsOf(clock: string, zone: string): string[] {
  const whole = clock.length === 16 ? `${clock}:00` : clock
  const asUtc = Date.parse(`${whole}Z`)
  if (!/^\d{4}-/.test(clock) || Number.isNaN(asUtc)) return []
  const offsets = new Set([offsetAt(asUtc - DAY, zone), offsetAt(asUtc + DAY, zone)])
  return [...offsets]
    .filter((offset) => offsetAt(asUtc - offset * MINUTE, zone) === offset)
    .map((offset) => whole + formatOffset(offset))
}

/** Return a timestamp's local time in a zone, omitting zero seconds. Return "" if the timestamp is invalid. */
export function localTimeAt(text: string, zone: string): string {
  const instant = /^\d{4}-\d\d-\d\dT.+(Z|[+-]\d\d:\d\d)$/i.test(text) ? Date.parse(text) : NaN
  if (Number.isNaN(instant)) return ""
  return new Date(instant + offsetAt(instant, zone) * MINUTE).toISOString().slice(0, 19).replace(/:00$/, "")
}
