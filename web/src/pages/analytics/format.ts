/** Figures in the words of the command line. Times are UTC, as periods are. */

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

/** To three digits, or to the unit. */
export const numberText: Format = (value) =>
  value === null
    ? NO_VALUE
    : Math.abs(value) >= 100
      ? count(Math.round(value))
      : `${Number(Number(value.toFixed(3)).toPrecision(3))}`

/** 412 ms, 1.25 s, 3.5 min */
export const secondsText: Format = (seconds) => {
  if (seconds === null) return NO_VALUE
  const [, size, unit] = UNITS.find(([least]) => Math.abs(seconds) >= least) ?? [0, 0.001, "ms"]
  return `${numberText(seconds / size)} ${unit}`
}

/** 12.5 % of 0.125. Neither a few nor nearly all are rounded to none or to all. */
export const shareText: Format = (share) => {
  if (share === null) return NO_VALUE
  const rounded = [1, 2, 3, 4, 5, 6].map((digits) => Number((share * 100).toFixed(digits)))
  return `${rounded.find((percent) => percent !== 0 && percent !== 100) ?? rounded[0]} %`
}

export const formatSigned = (format: Format, value: number | null) =>
  (value && value > 0 ? "+" : "") + format(value)

export const minuteText = (time: string | number) =>
  new Date(time).toISOString().slice(0, 16).replace("T", " ")

/** Either end may be open. */
export function periodText({ since, until }: { since: string | null; until: string | null }): string {
  if (!since) return until ? `before ${minuteText(until)} UTC` : "at any time"
  return until ? `from ${minuteText(since)} to ${minuteText(until)} UTC` : `since ${minuteText(since)} UTC`
}

const SIZES = { w: 7 * DAY_S, d: DAY_S, h: 3600, min: 60, ms: 0.001, m: 60, s: 1 }
const trimFloatError = (value: number) => Number(value.toPrecision(12))

/** Exactly, as it can be typed. */
export function spanText(seconds: number): string {
  const unit = (["d", "h", "m"] as const).find((one) => seconds > 60 && seconds % SIZES[one] === 0)
  if (unit) return `${seconds / SIZES[unit]}${unit}`
  return seconds < 1 ? `${trimFloatError(seconds * 1000)}ms` : `${trimFloatError(seconds)}s`
}

/** The seconds of 500ms, 60s, 1h30m, 4w; undefined: it is no duration. */
export function parseSpan(text: string): number | undefined {
  const packed = text.replace(/\s/g, "")
  const parts = [...packed.matchAll(/(\d+(?:\.\d+)?)(w|d|h|min|ms|m|s)/gy)]
  if (!packed || parts.map(([whole]) => whole).join("") !== packed) return undefined
  return trimFloatError(
    parts.reduce((sum, [, n, unit]) => sum + Number(n) * SIZES[unit as keyof typeof SIZES], 0),
  )
}

export const percentOf = (share: number) => trimFloatError(share * 100)

/** 0.999 of `99.9`, `99,9 %`; undefined: it is no number. */
export const parsePercent = (percent: string) =>
  /^\s*\d+([.,]\d+)?\s*%?\s*$/.test(percent)
    ? trimFloatError(parseFloat(percent.replace(",", ".")) / 100)
    : undefined
