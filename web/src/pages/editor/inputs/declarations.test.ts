import { expect, test } from "vitest"
import { parseChoices, choicesError, kindOf, withKind, renamePinnedInput } from "./declarations"

test("a declaration has a word, and what has none is shown as it is", () => {
  expect([{}, { format: "date" }, { type: "bytes" }, { type: "int" }].map(kindOf)).toEqual([
    "any type",
    "date",
    "file",
    "int",
  ])
})

test("changing the kind retains the default and the choices that fit it", () => {
  const size = { type: "string", title: "Size", default: "S", choices: ["S", "M"] }
  expect(withKind(size, "list")).toStrictEqual({ type: "array", title: "Size", choices: ["S", "M"] })
  expect(withKind(size, "number")).toStrictEqual({ type: "number", title: "Size" })
  expect(withKind(size, "date")).toStrictEqual({ type: "string", title: "Size", format: "date" })
  expect(withKind({ format: "lines", default: "a" }, "text")).toStrictEqual({ type: "string", default: "a" })
})

test("choices are entered one per line, and invalid ones are reported", () => {
  expect(parseChoices(" 1 \n\nb", { type: "string" })).toEqual(["1", "b"])
  expect(parseChoices("1\n2.5", { type: "number" })).toEqual([1, 2.5])
  expect(parseChoices("1\nb", { choices: [1] })).toEqual([1, "b"])
  expect(parseChoices(" ", {})).toBeUndefined()
  expect(choicesError({ type: "number", choices: [1, "x"] })).toBe("x is not a number.")
  expect(choicesError({ choices: ["a", "a"] })).toBe("a is listed twice.")
  expect(choicesError({ choices: [...Array(1001).keys()] })).toMatch("The limit is 1,000")
})

test("a pinned value follows its input", () => {
  const rest = { _samples: { inputs: { a: 1, b: 2 }, results: { x: 3 } } }
  expect(renamePinnedInput(rest, "a", "b")).toEqual({ _samples: { inputs: { b: 1 }, results: { x: 3 } } })
  expect(renamePinnedInput(rest, "a")).toEqual({ _samples: { inputs: { b: 2 }, results: { x: 3 } } })
  expect(renamePinnedInput({}, "a", "b")).toEqual({})
})
