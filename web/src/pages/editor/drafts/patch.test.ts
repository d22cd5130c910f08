import { expect, test } from "vitest"
import { fromJson } from "../../../json"
import { applyPatch, createPatch } from "./patch"

/** Return a random number generator that produces the same sequence in every run. */
function seededRandom(seed: number) {
  return (below: number) => (seed = (seed * 48271) % 2147483647) % below
}

function randomJson(pick: (below: number) => number, depth = 0): unknown {
  const some = () => Array.from({ length: pick(5) }, () => randomJson(pick, depth + 1))
  const kind = pick(depth > 2 ? 3 : 7)
  if (kind < 3) return [null, pick(3), `${pick(3)}`][kind]
  if (kind < 5) return some()
  return Object.fromEntries(some().map((value) => [["id", "a", "b", "__proto__", "is"][pick(5)], value]))
}

test("any value is made of any other, to the order of its fields", () => {
  const pick = seededRandom(7)
  for (let round = 0; round < 5000; round++) {
    const [before, after] = [randomJson(pick), randomJson(pick)]
    const patch = JSON.parse(JSON.stringify(createPatch(before, after) ?? null))
    expect(JSON.stringify(applyPatch(before, patch))).toBe(JSON.stringify(after))
    expect(createPatch(after, JSON.parse(JSON.stringify(after)))).toBeUndefined()
  }
})

test("what is taken out at both ends of a long list costs a few bytes", () => {
  const edges = Array.from({ length: 2000 }, (_, index) => ({ source: `s${index}`, target: `s${index + 1}` }))
  const fewer = edges.filter((_, index) => index !== 1 && index !== 1998)
  expect(JSON.stringify([createPatch(edges, fewer), createPatch(fewer, edges)]).length).toBeLessThan(200)
})

test("long numbers retain their digits", () => {
  const [before, after] = ['{"n":12345678901234567890}', '{"n":12345678901234567891}'].map(fromJson)
  expect(JSON.stringify(applyPatch(before, createPatch(before, after)))).toBe(JSON.stringify(after))
})
