import { expect, test } from "vitest"
import { isDay, localTime, plusDays, plusMonths, weeksOf, readerTime, scheduleTime } from "./dates"

test("weeks start on Monday, and cover all days of the month", () => {
  const weeks = weeksOf("2027-02") // starts on a Monday, and has 28 days
  expect(weeks.map(([monday]) => monday)).toEqual(["2027-02-01", "2027-02-08", "2027-02-15", "2027-02-22"])
  const january = weeksOf("2027-01").flat()
  expect([january[0], january.at(-1), january.length]).toEqual(["2026-12-28", "2027-01-31", 35])
})

test("months and days go on over the end of a year", () => {
  expect([plusMonths("2026-12", 1), plusMonths("2027-01", -1)]).toEqual(["2027-01", "2026-12"])
  expect(plusDays("2026-12-31", 1)).toBe("2027-01-01")
})

test("a nonexistent date in a URL is ignored", () => {
  expect([isDay("2027-02-28"), isDay("2027-02-30"), isDay("2027-2-3"), isDay(null)]).toEqual([
    true,
    false,
    false,
    false,
  ])
})

test("clocks of a zone are shown, and those of UTC where the browser does not know it", () => {
  const timestamp = Date.parse("2026-12-31T23:05:00Z")
  expect(localTime(timestamp, "Asia/Kolkata")).toBe("2027-01-01T04:35")
  expect(localTime(timestamp, "Mars/Olympus")).toBe("2026-12-31T23:05")
})

test("a time is shown in the reader's zone, and in the schedule's only if its clock differs", () => {
  const time = "2027-01-04T02:00:00+01:00"
  expect(readerTime(time, "America/New_York")).toMatch(/^Sun 3 Jan( 2027)? 20:00$/)
  expect(scheduleTime(time, "Europe/Berlin", "America/New_York")).toBe("Mon 02:00 Europe/Berlin")
  expect(scheduleTime(time, "Europe/Berlin", "UTC")).toBe("02:00 Europe/Berlin")
  expect(scheduleTime(time, "Europe/Berlin", "Europe/Paris")).toBe("")
})
