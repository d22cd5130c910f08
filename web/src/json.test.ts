import { expect, test } from "vitest"
import { findRoundedInteger, fromJson, isStored, sendable, textOf } from "./json"

test("a whole number that steps would get as another one is found, in texts it is left alone", () => {
  const text = '{"id": 9007199254740993}'
  expect(findRoundedInteger(text, 1)).toEqual(["9007199254740993", "9007199254740992"])
  expect(findRoundedInteger(text, 2)).toBe(undefined)
  expect(findRoundedInteger("[-9223372036854775808, 9223372036854775809]", 1)).toEqual([
    "9223372036854775809",
    "9223372036854775808",
  ])
  expect(findRoundedInteger("9".repeat(400), 1)).toBe(undefined)
  const whole = '{"id": "9007199254740993", "n": 9007199254740992, "x": 0.12345678901234567}'
  expect(findRoundedInteger(whole, 1)).toBe(undefined)
})

test.runIf(JSON.rawJSON)("numbers that a double has no place for are written as they came", () => {
  const text =
    '{"id":3544790567247868102,"round":1000000000000000000000,"big":1e400,"x":[0.1234567890123456789]}'
  expect(JSON.stringify(fromJson(text))).toBe(text)
})

test("ordinary JSON is what JSON.parse gives", () => {
  const text = '{"a": [1, 2.5, 0.30000000000000004, 1e21, "9007199254740993", null]}'
  expect(fromJson(text)).toEqual(JSON.parse(text))
})

test("a stored value is resent by reference, at any depth", () => {
  const stored = { $payload: "5d3c", bytes: 9 }
  expect(isStored(stored)).toBe(true)
  expect(sendable({ a: [stored, 1], b: "c" })).toEqual({ a: [{ $payload: "5d3c" }, 1], b: "c" })
})

test("a field shows a string as it is, and other values as JSON", () => {
  expect([textOf("a"), textOf(5), textOf(null), textOf([1])]).toEqual(["a", "5", "", "[1]"])
})
