import { expect, test } from "vitest"
import { search, type Searchable } from "./search"

const ENTRIES: Searchable[] = [
  { kind: "manual", title: "Webhooks" },
  { kind: "manual", title: "Sandbox", keywords: "isolation, namespaces" },
  { kind: "workflow", title: "Weekly sales", id: "report" },
  { kind: "workflow", title: "Rückerstattung 💸", id: "refund" },
  { kind: "action", title: "Create webhook" },
  { kind: "action", title: "Create API token", keywords: "new key" },
  { kind: "page", title: "Analytics", keywords: "reports queries" },
  { kind: "page", title: "Triggers", keywords: "webhooks cron" },
  { kind: "page", title: "Queues" },
]

test.each([
  ["webhook", ["Triggers", "Create webhook", "Webhooks"]],
  [" WEBHOOKS ", ["Triggers", "Create webhook", "Webhooks"]],
  ["tokens new", ["Create API token"]],
  ["que", ["Queues", "Analytics"]],
  ["report", ["Weekly sales", "Analytics"]],
  ["erstatt", ["Rückerstattung 💸"]],
  ["💸", ["Rückerstattung 💸"]],
  ["isolation", ["Sandbox"]],
  ["webhook sales", []],
  ["(.*", []],
])("%s finds %j", (text, titles) => {
  expect(search(ENTRIES, text).map(({ title }) => title)).toEqual(titles)
})

test("without text, everything but the manual is listed", () => {
  expect(search(ENTRIES, "").map(({ kind }) => kind[0])).toEqual([..."pppaaww"])
})

test("many workflows do not hide the manual", () => {
  const many = Array.from({ length: 100 }, (_, n): Searchable => ({
    kind: "workflow",
    title: `sandbox ${n}`,
  }))
  const found = search([...many, ...ENTRIES], "sandbox")
  expect([found.length, found.at(-1)?.title]).toEqual([13, "Sandbox"])
})
