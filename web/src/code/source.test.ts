import { expect, test } from "vitest"
import { diffDefinitions, summarizeDiff } from "../components/diff/definitionDiff"
import { functionStepOf, locationIn, tokenize } from "./source"

const definition = (text: string, line: number) => ({
  language: 2,
  nodes: [
    { id: "order", type: "code", location: `shop.py:${line}` },
    { id: "sleep", type: "delay", location: `shop.py:${line}` },
  ],
  edges: [{ source: "order", sourceHandle: "call", target: "sleep" }],
  source: { "shop.py": text, "same.py": "" },
})

test("tokens keep the text and the line numbers of the source", () => {
  const lines = ['if a: """one # two', "", "def\"\"\" + 'it\\'s' # for", "'open", "iffy"]
  const tokens = tokenize(`${lines.join("\r\n")}\n`)
  expect(tokens.map((line) => line.map(({ text }) => text).join(""))).toEqual(lines)
  expect(tokens.map((line) => line.flatMap(({ kind }) => kind ?? []))).toEqual([
    ["keyword", "string"],
    [],
    ["string", "string", "comment"],
    ["string"],
    [],
  ])
})

test("a custom step type named code does not make a code workflow", () => {
  const found = definition("", 1)
  expect(functionStepOf(found)?.id).toBe("order")
  expect(functionStepOf({ ...found, edges: [{ source: "order", target: "sleep" }] })).toBeUndefined()
})

test("only the start of a message is a location", () => {
  expect(locationIn("app/shop.py:12: step a failed: b.py:3: no")).toBe("app/shop.py:12")
  expect(locationIn("[personal]")).toBeUndefined()
})

test("a diff has the changed files, and ignores the lines that have moved", () => {
  const diff = diffDefinitions(definition("a", 1), definition("\na", 2))
  expect(diff.files).toEqual([{ name: "shop.py", before: "a", after: "\na" }])
  expect(summarizeDiff(diff)).toBe("1 source file changed")
})
