import { expect, test } from "vitest"
import { formatEtaRange, bytes, duration, shellQuote } from "./format"

test("durations are short, and in units that fit", () => {
  const texts = [0, 0.06, 12.4, 4200, 42_000, 200_000, 3_600_000, 7_500_000, 360_000_000].map(duration)
  expect(texts).toEqual(["0 ms", "60 µs", "12 ms", "4.2 s", "42 s", "3 m 20 s", "1 h", "2 h 5 m", "4 d 4 h"])
})

test("sizes", () => {
  expect([bytes(12), bytes(2048), bytes(50_000_005)]).toEqual(["12 B", "2.0 KiB", "47.7 MiB"])
})

test("a word for a shell is quoted wherever the shell would do something with it", () => {
  expect(["order.v2", "~order", "a b;$(id)", "it's", ""].map(shellQuote)).toEqual([
    "order.v2",
    "'~order'",
    "'a b;$(id)'",
    `'it'\\''s'`,
    "''",
  ])
})

test("an ETA is rounded outwards, and has seconds and days only where they matter", () => {
  const at = (day: number, ...time: [number, number, number]) => new Date(2026, 10, day, ...time)
  const formatRange = (earliest: Date, latest: Date) =>
    formatEtaRange({ earliest: earliest.toISOString(), latest: latest.toISOString() }, +at(12, 14, 0, 0))
  expect(formatRange(at(12, 14, 5, 50), at(12, 14, 19, 10))).toBe("14:05 to 14:20")
  expect(formatRange(at(12, 14, 0, 3), at(12, 14, 0, 40))).toBe("14:00:03 to 14:00:40")
  expect(formatRange(at(12, 23, 0, 0), at(13, 0, 30, 0))).toMatch(/^23:00 to (13 Nov|Nov 13) 00:30$/)
  expect(formatRange(at(14, 8, 0, 0), at(14, 9, 0, 0))).toMatch(/^(14 Nov|Nov 14) 08:00 to 09:00$/)
})
