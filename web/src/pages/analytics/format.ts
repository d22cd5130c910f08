/** Formats numbers and times the way the CLI does. Times and periods are in UTC. */

import { count } from "../../format"

export const NO_VALUE = "–"
export type Format = (value: number | null) => string

const DAY_S = 86_400
const UNITS: [least: number, size: number, unit: string][] = [
  [2 * DAY_S, DAY_S, "d"],
  [7200, 3600, "h"],
  [120, 60, "min"],
  [0.9995, 1, "s"],
]

/** Format a number with up to three significant digits, or as an integer if it is 100 or more. */
export const numberText: Format = (value) =>
  value === null
    ? NO_VALUE
    : Math.abs(value) >= 100
      ? count(Math.round(value))
      : `${Number(Number(value.toFixed(3)).toPrecision(3))}`

/** Format seconds in a suitable unit, such as "412 ms", "1.25 s" or "3.5 min". */
export const secondsText: Format = (seconds) => {
  if (seconds === null) return NO_VALUE
  const [, size, unit] = UNITS.find(([least]) => Math.abs(seconds) >= least) ?? [0, 0.001, "ms"]
  return `${numberText(seconds / size)} ${unit}`
}

/** Format 0.125 as "12.5 %". Extra digits prevent values near 0 or 1 from being rounded to 0 % or 100 %. */
export const shareText: Format = (share) => {
  if (share === null) return NO_VALUE
  const rounded = [1, 2, 3, 4, 5, 6].map((digits) => Number((share * 100).toFixed(digits)))
  return `${rounded.find((percent) => percent !== 0 && percent !== 100) ?? rounded[0]} %`
}

export const formatSigned = (format: Format, value: number | null) =>
  (value && value > 0 ? "+" : "") + format(value)

export const minuteText = (time: string | number) =>
  new Date(time).toISOString().slice(0, 16).replace("T", " ")

/** Format a period whose start and end are both optional. */
export function periodText({ since, until }: { since: string | null; until: string | null }): string {
  if (!since) return until ? `before ${minuteText(until)} UTC` : "at any time"
  return until ? `from ${minuteText(since)} to ${minuteText(until)} UTC` : `since ${minuteText(since)} UTC`
}

const SIZES = { w: 7 * DAY_S, d: DAY_S, h: 3600, min: 60, ms: 0.001, m: 60, s: 1 }
const trimFloatError = (value: number) => Number(value.toPrecision(12))

/** Format a duration without rounding, in the syntax that `parseSpan` accepts. */
export function spanText(seconds: number): string {
  const unit = (["d", "h", "m"] as const).find((one) => seconds > 60 && seconds % SIZES[one] === 0)
  if (unit) return `${seconds / SIZES[unit]}${unit}`
  return seconds < 1 ? `${trimFloatError(seconds * 1000)}ms` : `${trimFloatError(seconds)}s`
}

/** Parse a duration such as `500ms`, `60s`, `1h30m` or `4w` into seconds. Return undefined if it is invalid. */
export function parseSpan(text: string): number | undefined {
  const packed = text.replace(/\s/g, "")
  const parts = [...packed.matchAll(/(\d+(?:\.\d+)?)(w|d|h|min|ms|m|s)/gy)]
  if (!packed || parts.map(([whole]) => whole).join("") !== packed) return undefined
  return trimFloatError(
    parts.reduce((sum, [, n, unit]) => sum + Number(n) * SIZES[unit as keyof typeof SIZES], 0),
  )
}

export const percentOf = (share: number) => trimFloatError(share * 100)

/** Parse a percentage such as `99.9` or `99,9 %` into a fraction (0.999). Return undefined if it is invalid. */
export const parsePercent = (percent: string) =>
  /^\s*\d+([.,]\d+)?\s*%?\s*$/.test(percent)
    ? trimFloatError(parseFloat(percent.replace(",", ".")) / 100)
    : undefined
