/** What clocks show in a zone, and the moments that this means, in RFC 3339. */

const MINUTE = 60_000
const DAY = 24 * 60 * MINUTE

export const browserTimeZone = () => Intl.DateTimeFormat().resolvedOptions().timeZone || "UTC"

export const zones = () => [...new Set(["UTC", ...Intl.supportedValuesOf("timeZone")])]

/** Minutes by which a zone is ahead of UTC at a moment. RFC 3339 has no place for the seconds of old local times. */
function offsetAt(instant: number, timeZone: string): number {
  const shown = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" }).format(instant)
  const [, sign, hours, minutes] = /GMT([+-])(\d\d):(\d\d)/.exec(shown) ?? []
  return sign ? Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) : 0
}

function formatOffset(offset: number): string {
  if (!offset) return "Z"
  return `${offset < 0 ? "-" : "+"}${new Date(Math.abs(offset) * MINUTE).toISOString().slice(11, 16)}`
}

/** When clocks in a zone show `2026-10-25T02:30`: once; twice, in order, when they are put back; never, when they skip it. */
export function timestampsOf(clock: string, zone: string): string[] {
  const whole = clock.length === 16 ? `${clock}:00` : clock
  const asUtc = Date.parse(`${whole}Z`)
  if (!/^\d{4}-/.test(clock) || Number.isNaN(asUtc)) return []
  const offsets = new Set([offsetAt(asUtc - DAY, zone), offsetAt(asUtc + DAY, zone)])
  return [...offsets]
    .filter((offset) => offsetAt(asUtc - offset * MINUTE, zone) === offset)
    .map((offset) => whole + formatOffset(offset))
}

/** What clocks in a zone show at a moment, with seconds where it has some; empty for a text that is no moment. */
export function localTimeAt(text: string, zone: string): string {
  const instant = /^\d{4}-\d\d-\d\dT.+(Z|[+-]\d\d:\d\d)$/i.test(text) ? Date.parse(text) : NaN
  if (Number.isNaN(instant)) return ""
  return new Date(instant + offsetAt(instant, zone) * MINUTE).toISOString().slice(0, 19).replace(/:00$/, "")
}
