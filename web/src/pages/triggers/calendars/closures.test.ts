import { expect, test } from "vitest"
import { parseClosures, upcomingClosures, formatClosure } from "./closures"

const CLOSED = [
  { on: "2027-12-24", why: "Christmas Eve" },
  { on: "2027-01-01" },
  { from: "2027-12-20T18:00", to: "2027-12-27T06:00", why: "freeze to the end" },
]

test("closed days are written as lines, and read as they were", () => {
  expect(parseClosures(CLOSED.map(formatClosure).join("\n"))).toEqual(CLOSED)
})

test("lines are read as people write them", () => {
  const lines = [
    "",
    " 2027-05-01   May Day \r",
    "2027-08-01 - 2027-08-21 summer",
    "2027-12-20 18:00 to 2027-12-27 06:00 freeze",
    "2027-12-31 12:00 at the latest",
  ]
  expect(parseClosures(lines.join("\n"))).toEqual([
    { on: "2027-05-01", why: "May Day" },
    { from: "2027-08-01", to: "2027-08-21", why: "summer" },
    { from: "2027-12-20T18:00", to: "2027-12-27T06:00", why: "freeze" },
    { on: "2027-12-31", why: "12:00 at the latest" },
  ])
})

test("what is over is not shown as coming", () => {
  expect(upcomingClosures(CLOSED, "2027-12-26").map(({ why }) => why)).toEqual(["freeze to the end"])
})
