import { expect, test } from "vitest"
import { converted, flawsLeft, flawsOf, valueTyped } from "./typed"

test("what is typed is a number, a boolean or JSON only when all of it is", () => {
  expect(["5", "-1.50", "true", "null", "[1]", '{"a": 1}'].map(valueTyped)).toEqual([
    5,
    -1.5,
    true,
    null,
    [1],
    { a: 1 },
  ])
  for (const text of ["01067", "1e5", "5 ", "true story", "[urgent] call", "{{ x }}", '"a"'])
    expect(valueTyped(text)).toBe(text)
})

test("another kind keeps what it can", () => {
  expect(converted(5, "text")).toBe("5")
  expect(converted(" 5", "number")).toBe(5)
  expect(converted("a", "array")).toEqual(["a"])
  expect(converted(converted({ a: [1] }, "text"), "object")).toEqual({ a: [1] })
  expect(converted("", "object")).toEqual({})
})

test("a fault is handed down to the part that it names", () => {
  const flaws = [{ path: "cases[1].when", message: "wrong" }]
  expect(flawsOf(flawsOf(flaws, "cases"), 1)).toEqual([{ path: "when", message: "wrong" }])
  expect(flawsOf(flaws, "case")).toEqual([])
  expect(flawsLeft(flawsOf(flaws, "cases"), [[0]])).toHaveLength(1)
})

test("a template that cannot be read is found by its text", () => {
  const flaws = [{ path: "", message: "template: it ends too early (at character 4 of: 1 +)" }]
  expect(flawsOf(flaws, "a", { deep: ["x {{ 1 + }}"] })).toEqual(flaws)
  expect(flawsOf(flaws, "b", "{{ 2 }}")).toEqual([])
})
