import { expect, test } from "vitest"
import type { Json } from "../../../api"
import { compareOutcomes, type Outcome } from "./differences"

const hasMasks = (value: Json | undefined) => !!JSON.stringify(value)?.includes("[payment]")
const outcomes = (more: Partial<Outcome>) =>
  new Map<string, Outcome>([["a", { name: "a", status: "completed", took: 1, ...more }]])
const compare = (ours: Partial<Outcome>, theirs: Partial<Outcome>) =>
  compareOutcomes(outcomes(ours), outcomes(theirs), hasMasks)[0]

test("the first differing part is named, whatever the order of the fields", () => {
  expect(compare({ result: { a: 1, b: 2 } }, { result: { b: 2, a: 1 } }).isSame).toBe(true)
  expect(compare({ result: { rows: [1, { n: 2 }] } }, { result: { rows: [1, { n: 3 }] } })).toMatchObject({
    field: "result.rows[1].n",
    values: [2, 3],
  })
  expect(compare({ result: [] }, { result: {} }).isSame).toBe(false)
  expect(compare({ arguments: { to: 1 } }, { arguments: { to: 2 } }).field).toBe("arguments.to")
})

test("a mask hides only its own part, and an unrecorded result is not compared", () => {
  const masked = (iban: string, total: number) => ({ result: { iban, total } })
  expect(compare(masked("DE89", 1), masked("[payment]", 1))).toMatchObject({ isSame: true, isMasked: true })
  expect(compare(masked("DE89", 1), masked("[payment]", 2)).field).toBe("result.total")
  expect(compare({ result: 1 }, { isUnknown: true })).toMatchObject({ isSame: true, isUnknown: true })
})
