import { expect, test } from "vitest"
import { parseBlocks, parseSpans } from "./parse"

const README = [
  ...[
    "# Title",
    "",
    "Two lines",
    "of text.",
    "```sql",
    "# no heading",
    "",
    "```",
    "- one",
    "  more",
    "- two",
  ],
  ...["1. first", "", "| a | b |", "| --- | --- |", "| `x` | y \\| z |"],
]

const paragraph = (text: string) => ({ kind: "paragraph", text })

test.each(["\n", "\r\n"])("headings, code, lists and tables are recognized with any line ending", (end) => {
  expect(parseBlocks(README.join(end))).toEqual([
    { kind: "heading", text: "Title", level: 1 },
    { kind: "paragraph", text: "Two lines of text." },
    { kind: "code", text: "# no heading\n" },
    { kind: "list", items: [[paragraph("one more")], [paragraph("two")]] },
    { kind: "list", start: 1, items: [[paragraph("first")]] },
    { kind: "table", head: ["a", "b"], rows: [["`x`", "y | z"]] },
  ])
})

test("indented blocks belong to their list item, up to a depth that cannot overflow the stack", () => {
  const inner = { kind: "list", items: [[paragraph("b")]] }
  expect(parseBlocks("- a\n  - b\n\n  c\n\nd")).toEqual([
    { kind: "list", items: [[paragraph("a"), inner, paragraph("c")]] },
    paragraph("d"),
  ])
  expect(parseBlocks("- ".repeat(50_000))).toHaveLength(1)
})

test("code that is not closed goes to the end", () => {
  expect(parseBlocks("```\na")).toEqual([{ kind: "code", text: "a" }])
})

test("only web URLs become links, and an image is only a link", () => {
  expect(parseSpans("[a](javascript:go) [b](#/access) ![c](https://example.com/c.png)")).toEqual([
    ...["a", " ", "b", " "].map((text) => ({ kind: "text", text })),
    { kind: "link", text: "c", target: "https://example.com/c.png" },
  ])
})

test("stars in code and between spaces mean nothing", () => {
  expect(parseSpans("`0 * * * *` 2 * 3 * 4 **so**").map(({ kind }) => kind)).toEqual([
    "code",
    "text",
    "strong",
  ])
})
