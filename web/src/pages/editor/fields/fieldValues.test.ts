import { expect, test } from "vitest"
import { convertToKind, remainingErrors, errorsAt, parseFieldText } from "./fieldValues"

test("what is typed is a number, a boolean or JSON only when all of it is", () => {
  expect(["5", "-1.50", "true", "null", "[1]", '{"a": 1}'].map(parseFieldText)).toEqual([
    5,
    -1.5,
    true,
    null,
    [1],
    { a: 1 },
  ])
  for (const text of ["01067", "1e5", "5 ", "true story", "[urgent] call", "{{ x }}", '"a"'])
    expect(parseFieldText(text)).toBe(text)
})

test("changing the kind preserves as much of the value as possible", () => {
  expect(convertToKind(5, "text")).toBe("5")
  expect(convertToKind(" 5", "number")).toBe(5)
  expect(convertToKind("a", "array")).toEqual(["a"])
  expect(convertToKind(convertToKind({ a: [1] }, "text"), "object")).toEqual({ a: [1] })
  expect(convertToKind("", "object")).toEqual({})
})

test("a fault is handed down to the part that it names", () => {
  const errors = [{ path: "cases[1].when", message: "wrong" }]
  expect(errorsAt(errorsAt(errors, "cases"), 1)).toEqual([{ path: "when", message: "wrong" }])
  expect(errorsAt(errors, "case")).toEqual([])
  expect(remainingErrors(errorsAt(errors, "cases"), [[0]])).toHaveLength(1)
})

test("a template that cannot be read is found by its text", () => {
  const errors = [{ path: "", message: "template: it ends too early (at character 4 of: 1 +)" }]
  expect(errorsAt(errors, "a", { deep: ["x {{ 1 + }}"] })).toEqual(errors)
  expect(errorsAt(errors, "b", "{{ 2 }}")).toEqual([])
})
