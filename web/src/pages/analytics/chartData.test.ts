import { expect, test } from "vitest"
import type { Json } from "../../api"
import { barsOf, formatMetric, plotOf } from "./chartData"

const rows = (types: string, ...rows: Json[][]) => ({
  columns: types.split(" ").map((type, place) => ({ name: `c${place}`, type })),
  rows,
})

test("a number retains all its integer digits", () => {
  expect([1234567, 0.123456789, 12345.678, null, "<b>"].map(formatMetric)).toEqual([
    "1,234,567",
    "0.123457",
    "12,345.68",
    "NULL",
    "<b>",
  ])
})

test("bars are of a name and a number that is not negative", () => {
  const bars = barsOf(rows("VARCHAR BIGINT", ["a", 4], [null, 1], ["c", null]))
  expect(bars?.map(({ name, share }) => `${name} ${share}`)).toEqual(["a 1", "NULL 0.25", "c 0"])
  expect(barsOf(rows("VARCHAR BIGINT", ["a", -1]))).toBeUndefined()
  expect(barsOf(rows("VARCHAR BIGINT[]", ["a", [1]]))).toBeUndefined()
})

test("times are spaced proportionally on the x-axis, regardless of their order", () => {
  const plot = plotOf(
    rows("DATE DOUBLE", ["2026-11-05", -2], ["2026-11-01", 6], ["2026-11-02", 1], [null, 9]),
  )!
  expect(plot.lines[0].points.map(({ x, y }) => `${x} ${y}`)).toEqual(["0 6", "0.25 1", "1 -2"])
  expect([plot.range, plot.ends]).toEqual([
    [-2, 6],
    ["2026-11-01", "2026-11-05"],
  ])
})

test("a column of names makes a line of each, and too many make none", () => {
  const of = (names: string) =>
    plotOf(rows("BIGINT VARCHAR BIGINT", ...[...names].map((name, x) => [x, name, 1])))
  expect(of("aba")?.lines.map(({ name, points }) => `${name} ${points.length}`)).toEqual(["a 2", "b 1"])
  expect(of("abcdefg")).toBeUndefined()
})
