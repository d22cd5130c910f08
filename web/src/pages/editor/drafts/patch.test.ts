import { expect, test } from "vitest"
import { fromJson } from "../../../json"
import { patched, patchOf } from "./patch"

/** The same ones in each run. */
function chance(seed: number) {
  return (below: number) => (seed = (seed * 48271) % 2147483647) % below
}

function anything(pick: (below: number) => number, depth = 0): unknown {
  const some = () => Array.from({ length: pick(5) }, () => anything(pick, depth + 1))
  const kind = pick(depth > 2 ? 3 : 7)
  if (kind < 3) return [null, pick(3), `${pick(3)}`][kind]
  if (kind < 5) return some()
  return Object.fromEntries(some().map((value) => [["id", "a", "b", "__proto__", "is"][pick(5)], value]))
}

test("any value is made of any other, to the order of its fields", () => {
  const pick = chance(7)
  for (let round = 0; round < 5000; round++) {
    const [before, after] = [anything(pick), anything(pick)]
    const patch = JSON.parse(JSON.stringify(patchOf(before, after) ?? null))
    expect(JSON.stringify(patched(before, patch))).toBe(JSON.stringify(after))
    expect(patchOf(after, JSON.parse(JSON.stringify(after)))).toBeUndefined()
  }
})

test("what is taken out at both ends of a long list costs a few bytes", () => {
  const edges = Array.from({ length: 2000 }, (_, place) => ({ source: `s${place}`, target: `s${place + 1}` }))
  const fewer = edges.filter((_, place) => place !== 1 && place !== 1998)
  expect(JSON.stringify([patchOf(edges, fewer), patchOf(fewer, edges)]).length).toBeLessThan(200)
})

test("long numbers keep their digits", () => {
  const [before, after] = ['{"n":12345678901234567890}', '{"n":12345678901234567891}'].map(fromJson)
  expect(JSON.stringify(patched(before, patchOf(before, after)))).toBe(JSON.stringify(after))
})
