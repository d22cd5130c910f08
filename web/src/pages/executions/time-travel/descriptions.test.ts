import { expect, test, vi } from "vitest"
import type { StateAtEvent } from "./types"
import { changesIn, describeValueChange, describeTimeTravelProblem } from "./descriptions"

vi.stubGlobal("sessionStorage", { getItem: () => null })
const { Problem } = await import("../../../api")

test("an unrecorded state reports where the recording ends or went wrong", () => {
  const sample = (last_event: number, exact_until: number | null) =>
    describeTimeTravelProblem(
      new Problem(409, "not_recorded", "", "", [], { last_event, exact_until }),
      false,
    )
  expect(sample(0, null)).toMatch(/^This execution has no recording/)
  expect(sample(40, null)).toMatch(/^The recording ends at event 40/)
  expect(sample(40, 41)).toMatch(/^The replay differs from the history, starting at event 41/)
})

test("null is a value that a change may come from or lead to", () => {
  const sample = [{ after: 1 }, { before: null, after: 1 }, { before: 1, after: null }, { before: 1 }]
  expect(sample.map((one) => describeValueChange({ name: "x", path: [], ...one }))).toEqual([
    "= 1",
    "null → 1",
    "1 → null",
    "1 → removed",
  ])
})

test("an iteration has its own changes and those of enclosing iterations, not of its neighbours", () => {
  const changed = [[], [2], [3], [2, 0]].map((path, index) => ({ name: `n${index}`, path }))
  expect([...changesIn({ changed } as StateAtEvent, [2]).keys()]).toEqual(["n0", "n1"])
})
