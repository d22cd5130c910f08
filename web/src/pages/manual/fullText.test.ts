import { expect, test } from "vitest"
import { indexPages, searchManual } from "./fullText"

const PAGES = indexPages({
  "guides/audit.md":
    "# Audit log\n\nIt has a metric.\n\n## Add `timestamps`\n\n| Option |\n| --- |\n| [`--audit-tsa`](a.md) |\n",
  "reference/metrics.md": "# Metrics\n\nCounters.\n\n<!-- hidden -->\n<!-- keywords: Prometheus -->\n",
})
const AUDIT = "#/manual/guides/audit"
const METRICS = "#/manual/reference/metrics"

test.each([
  ["METRICS", [METRICS, AUDIT]],
  ["--audit-tsa", [`${AUDIT}?section=add-timestamps`]],
  ["`--audit-tsa`", [`${AUDIT}?section=add-timestamps`]],
  ["log timestamp", [`${AUDIT}?section=add-timestamps`]],
  ["prom", [METRICS]],
  ["etric", []],
  ["hidden", []],
  ["counters timestamps", []],
  ["(.* [\\", []],
  [" ", []],
])("%s finds %j", (query, targets) => {
  expect(searchManual(PAGES, query).map(({ target }) => target)).toEqual(targets)
})

test("an excerpt marks the word that was found", () => {
  expect(searchManual(PAGES, "metrics")[1].excerpt).toEqual(["It has a ", "metric", "."])
})
