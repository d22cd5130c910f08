/** Converts query result rows to text, bar chart data and line chart data. */

import type { Json } from "../../api"
import { isLongNumber, textOf } from "../../json"
import type { Column, ResultSet } from "./types"

export const BARS_MAX = 50
export const LINES_MAX = 6

export const isNumeric = ({ type }: Column) =>
  /^(U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|FLOAT|DOUBLE|DECIMAL\(.*\)|INTERVAL)$/.test(type)
const isTime = ({ type }: Column) => /^(DATE|TIMESTAMP\w*)$/.test(type)

/** Format a cell without losing any digits. */
export const cellText = (value: Json) => (value === null ? "NULL" : textOf(value))

/** Convert a cell to a number. Use it only for display, because it may lose precision. */
const numberOf = (value: Json) => (value === null ? NaN : Number(isLongNumber(value) ? value.rawJSON : value))

/** Format a value for quick reading. Integers are exact, and other numbers are rounded to about six digits. */
export function formatMetric(value: Json): string {
  if (typeof value !== "number" && !isLongNumber(value)) return cellText(value)
  const text = cellText(value)
  if (/^-?\d+$/.test(text)) return BigInt(text).toLocaleString("en")
  const isBig = Math.abs(numberOf(value)) >= 1000
  return numberOf(value).toLocaleString(
    "en",
    isBig ? { maximumFractionDigits: 2 } : { maximumSignificantDigits: 6 },
  )
}

/** Format an axis label. Trailing zero components are removed from timestamps. */
const labelOf = (value: Json, column: Column) =>
  isTime(column)
    ? cellText(value)
        .replace(/(T00:00:00|:00)?\.0+Z$/, "")
        .replace("T", " ")
    : cellText(value)

/** Convert rows of a name and a non-negative number to bars. Return undefined if the rows do not fit. */
export function barsOf({ columns, rows }: ResultSet) {
  if (columns.length !== 2 || !isNumeric(columns[1]) || rows.length > BARS_MAX) return undefined
  const values = rows.map(([, value]) => numberOf(value) || 0)
  if (values.some((value) => value < 0)) return undefined
  const most = Math.max(...values) || 1
  return rows.map(([name, value], place) => ({
    name: labelOf(name, columns[0]),
    text: formatMetric(value),
    share: values[place] / most,
  }))
}

export interface Plot {
  /** The series. `x` is normalized to the range 0 to 1. */
  lines: { name: string; points: { x: number; y: number; title: string }[] }[]
  range: [low: number, high: number]
  ends: [string, string]
}

/**
 * Convert rows to line chart data. Return undefined if the rows do not fit.
 *
 * The first column is the x-axis. Either each other column is a series, or the second column names the series and
 * the third has its values.
 */
export function plotOf({ columns: [xColumn, ...others], rows: all }: ResultSet): Plot | undefined {
  const isNamed = others.length === 2 && !isNumeric(others[0]) && isNumeric(others[1])
  if (!isNamed && !(others.length && others.every(isNumeric))) return undefined
  const order = new Map([...new Set(all.map(([x]) => cellText(x)))].map((text, place) => [text, place]))
  const positionOf = (x: Json) =>
    isTime(xColumn) ? Date.parse(`${x}`) : isNumeric(xColumn) ? numberOf(x) : order.get(cellText(x))!
  const rows = all
    .map((row) => ({ row, at: positionOf(row[0]) }))
    .filter(({ at }) => Number.isFinite(at))
    .sort((one, other) => one.at - other.at)
  const names = isNamed
    ? [...new Set(rows.map(({ row }) => cellText(row[1])))]
    : others.map(({ name }) => name)
  if (!rows.length || names.length > LINES_MAX) return undefined
  const [first, last] = [rows[0], rows.at(-1)!]
  const lines = names.map((name, place) => ({
    name,
    points: rows
      .filter(({ row }) => !isNamed || cellText(row[1]) === name)
      .map(({ row, at }) => {
        const value = row[isNamed ? 2 : place + 1]
        return {
          x: last.at > first.at ? (at - first.at) / (last.at - first.at) : 0.5,
          y: numberOf(value),
          title: `${labelOf(row[0], xColumn)}, ${name}: ${cellText(value)}`,
        }
      })
      .filter(({ y }) => Number.isFinite(y)),
  }))
  const heights = lines.flatMap(({ points }) => points.map(({ y }) => y))
  const [low, high] = [Math.min, Math.max].map((of) => heights.reduce((most, y) => of(most, y), 0))
  return {
    lines,
    range: [low, high > low ? high : 1],
    ends: [labelOf(first.row[0], xColumn), labelOf(last.row[0], xColumn)],
  }
}
