import { expect, test } from "vitest"
import { localTimeAt, timestampsOf } from "./timeZones"

test("a time has the offset that its zone has on that day", () => {
  expect(timestampsOf("2026-01-31T12:00", "Europe/Berlin")).toEqual(["2026-01-31T12:00:00+01:00"])
  expect(timestampsOf("2026-07-31T12:00:05", "Europe/Berlin")).toEqual(["2026-07-31T12:00:05+02:00"])
  expect(timestampsOf("2026-01-31T12:00", "America/St_Johns")).toEqual(["2026-01-31T12:00:00-03:30"])
  expect(timestampsOf("2026-01-31T12:00", "UTC")).toEqual(["2026-01-31T12:00:00Z"])
  expect(timestampsOf("", "UTC")).toEqual([])
})

test("when clocks change, a time is skipped or comes twice", () => {
  expect(timestampsOf("2026-03-29T02:30", "Europe/Berlin")).toEqual([])
  expect(timestampsOf("2026-03-29T03:00", "Europe/Berlin")).toEqual(["2026-03-29T03:00:00+02:00"])
  expect(timestampsOf("2026-10-25T02:30", "Europe/Berlin")).toEqual([
    "2026-10-25T02:30:00+02:00",
    "2026-10-25T02:30:00+01:00",
  ])
  expect(timestampsOf("2026-04-05T01:45", "Australia/Lord_Howe")).toHaveLength(2) // Clocks go back half an hour.
})

test("a timestamp is shown in the local time of a zone", () => {
  expect(localTimeAt("2026-01-31T23:00:00Z", "Asia/Kolkata")).toBe("2026-02-01T04:30")
  expect(localTimeAt("2026-01-31T12:00:05+01:00", "UTC")).toBe("2026-01-31T11:00:05")
  expect(localTimeAt("2026-01-31T12:00:00", "UTC")).toBe("")
})
