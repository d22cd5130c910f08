import { expect, test, vi } from "vitest"

vi.stubGlobal("sessionStorage", { getItem: () => null })
const { daysOf } = await import("./scope")

const RETENTION = { kept_since: "2026-10-30", as_of: "2026-12-02T10:00:00Z" }

test("a chart has the days that are retained and have started", () => {
  expect(daysOf({ ...RETENTION, since: "2026-12-01", until: "2026-12-31" })).toEqual([
    "2026-12-01",
    "2026-12-02",
  ])
  expect(daysOf({ ...RETENTION, since: "1970-01-01", until: "2026-10-31" })).toEqual([
    "2026-10-30",
    "2026-10-31",
  ])
  expect(daysOf({ ...RETENTION, since: "2027-01-01", until: "2027-01-31" })).toEqual([])
})
