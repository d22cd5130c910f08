import { expect, test } from "vitest"
import { bytes, duration, forShell } from "./format"

test("durations are short, and in units that fit", () => {
  const texts = [0, 0.06, 12.4, 4200, 42_000, 200_000, 3_600_000, 7_500_000, 360_000_000].map(duration)
  expect(texts).toEqual(["0 ms", "60 µs", "12 ms", "4.2 s", "42 s", "3 m 20 s", "1 h", "2 h 5 m", "4 d 4 h"])
})

test("sizes", () => {
  expect([bytes(12), bytes(2048), bytes(50_000_005)]).toEqual(["12 B", "2.0 KiB", "47.7 MiB"])
})

test("a word for a shell is quoted wherever the shell would do something with it", () => {
  expect(["order.v2", "~order", "a b;$(id)", "it's", ""].map(forShell)).toEqual([
    "order.v2",
    "'~order'",
    "'a b;$(id)'",
    `'it'\\''s'`,
    "''",
  ])
})
