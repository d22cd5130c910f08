import { expect, test } from "vitest"
import { percentOf, periodText, secondsText, parsePercent, shareText, parseSpan, spanText } from "./format"
import { toDateTimeInput, lastTwoMonths, scopeOf } from "./scope"

test("seconds have three digits, in the unit that suits them", () => {
  const seconds = [0, 0.00005, 0.412, 0.9996, 1.25, -1.25, 210, 86_400, 864_000_000, null]
  expect(seconds.map(secondsText).join("; ")).toBe(
    "0 ms; 0.05 ms; 412 ms; 1 s; 1.25 s; -1.25 s; 3.5 min; 24 h; 10,000 d; –",
  )
})

test("neither a few nor nearly all are rounded to none or to all", () => {
  expect([0, 0.000004, 0.125, 0.99996, 1].map(shareText).join("; ")).toBe(
    "0 %; 0.0004 %; 12.5 %; 99.996 %; 100 %",
  )
})

test("the terms of an SLO survive a round trip through their fields", () => {
  for (const seconds of [0.001, 0.07, 1.5, 60, 90, 5400, 2_419_200])
    expect(parseSpan(spanText(seconds))).toBe(seconds)
  for (const share of [0.01, 0.57, 0.999, 0.999999]) expect(parsePercent(`${percentOf(share)}`)).toBe(share)
  expect(["1h30m", "4w", "2 min"].map(parseSpan)).toEqual([5400, 2_419_200, 120])
  expect(parsePercent("99,9 %")).toBe(0.999)
})

test("what is no duration or share is not guessed at", () => {
  for (const text of ["", "60", "1h30", "-1s", "1y", "s"]) expect(parseSpan(text)).toBeUndefined()
  for (const text of ["", "most", "9 9", "-5"]) expect(parsePercent(text)).toBeUndefined()
})

test("periods are in UTC, and may be open", () => {
  expect(periodText({ since: "2026-11-01T08:00:00+01:00", until: null })).toBe("since 2026-11-01 07:00 UTC")
  expect(
    ["2026-11-01", "2026-11-01T08:00", "2026-11-01T08:00+01:00", "soon", undefined].map(toDateTimeInput),
  ).toEqual(["2026-11-01T00:00", "2026-11-01T08:00", "2026-11-01T07:00", "", ""])
  expect(lastTwoMonths(new Date("2027-01-31T23:00Z"))).toBe("2026-12,2027-01")
  expect(scopeOf(new URLSearchParams("tab=time&last=1h&since=2026-11-01"))).toEqual({ since: "2026-11-01" })
})
