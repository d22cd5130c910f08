import { expect, test } from "vitest"
import { Problem } from "../../../api"
import { createDraft, definitionOf, problemsByField, rebaseDraft } from "./draft"
import type { ScheduleDefinition, Schedule } from "./types"

const saved = (definition: ScheduleDefinition, revision = 1) =>
  ({ name: "nightly", definition, revision }) as unknown as Schedule

const NIGHTLY: ScheduleDefinition = {
  workflow: "report",
  when: { cron: "0 2 * * *", zone: "Europe/Berlin" },
  tags: { team: "sales" },
  concurrency: { max: 2, key: "shop" },
}

test("what the form has no field for is sent as it was", () => {
  const draft = createDraft(saved(NIGHTLY), "UTC")
  expect(definitionOf({ ...draft, definition: { ...draft.definition, calendar: "", after: [] } })).toEqual(
    NIGHTLY,
  )
})

test("a look at another kind of times loses nothing", () => {
  const draft = createDraft(saved(NIGHTLY), "UTC")
  const every = {
    ...draft,
    kind: "every" as const,
    whenByKind: { ...draft.whenByKind, every: { every: "2w" } },
  }
  expect(definitionOf(every).when).toEqual({ every: "2w" })
  expect(definitionOf({ ...every, kind: "cron" })).toEqual(NIGHTLY)
})

test("the setting for closed days is omitted without a calendar", () => {
  const moved = { ...NIGHTLY, calendar: "office", on_closed: "next_open" }
  const draft = createDraft(saved(moved), "UTC")
  expect(definitionOf(draft)).toEqual(moved)
  expect(definitionOf({ ...draft, definition: { ...draft.definition, calendar: "" } })).toEqual(NIGHTLY)
})

test("what somebody else has saved meanwhile stays, but for what this writer has changed", () => {
  const draft = createDraft(saved(NIGHTLY), "UTC")
  const mine = { ...draft, definition: { ...draft.definition, tell: "page-somebody" } }
  const theirs = { ...NIGHTLY, when: { every: "1d" }, tell: "write-a-mail", priority: 7 }
  const merged = rebaseDraft(mine, saved(theirs, 2))
  expect(definitionOf(merged)).toEqual({ ...theirs, tell: "page-somebody" })
  expect([merged.kind, merged.base!.revision]).toEqual(["every", 2])
})

test("a validation error is shown next to its field", () => {
  const problem = (text: string) =>
    Object.fromEntries(problemsByField(new Problem(400, "invalid_value", text)))
  expect(problem("when.cron: has no third field")).toEqual({ "when.cron": "has no third field" })
  expect(problem("when.at[3]: is no time")).toEqual({ "when.at": "is no time" })
  expect(problem("The node does not answer.")).toEqual({})
})
