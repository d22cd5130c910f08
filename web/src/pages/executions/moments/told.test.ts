import { expect, test, vi } from "vitest"
import type { Moment } from "./shapes"
import { changesIn, toldChange, toldProblem } from "./told"

vi.stubGlobal("sessionStorage", { getItem: () => null })
const { Problem } = await import("../../../api")

test("a moment that is not recorded says how far the recording reaches, or where it went wrong", () => {
  const told = (last_event: number, exact_until: number | null) =>
    toldProblem(new Problem(409, "not_recorded", "", "", [], { last_event, exact_until }), false)
  expect(told(0, null)).toMatch(/^This execution has no recording/)
  expect(told(40, null)).toMatch(/^The recording reaches to event 40/)
  expect(told(40, 41)).toMatch(/^From event 41 on, what is computed differs/)
})

test("null is a value that a change may come from or lead to", () => {
  const told = [{ after: 1 }, { before: null, after: 1 }, { before: 1, after: null }, { before: 1 }]
  expect(told.map((one) => toldChange({ name: "x", path: [], ...one }))).toEqual([
    "= 1",
    "null → 1",
    "1 → null",
    "1 → gone",
  ])
})

test("a round has the changes of itself and of those around it, not of its neighbours", () => {
  const changed = [[], [2], [3], [2, 0]].map((path, place) => ({ name: `n${place}`, path }))
  expect([...changesIn({ changed } as Moment, [2]).keys()]).toEqual(["n0", "n1"])
})
