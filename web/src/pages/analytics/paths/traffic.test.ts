import { expect, test } from "vitest"
import type { PathsResponse } from "../types"
import { pairCounterForPaths, estimateTraffic } from "./traffic"
import { collapseRepeats, countDirectlyFollows, buildFollowsGraph, variantId } from "./variants"

const TYPES: Record<string, string> = { if: "condition", each: "for_each" }

/** Return the count of each edge, written as `a>b` or `a.port>b`. `paths` maps step sequences to execution counts. */
function edgeCounts(edges: string, paths: Record<string, number>, failed = "") {
  const ends = edges.split(" ").map((edge) => /(\w+)(?:\.(\w+))?>(\w+)/.exec(edge)!)
  const ids = new Set(ends.flatMap(([, source, , target]) => [source, target]))
  const definition = {
    language: 2,
    nodes: [...ids].map((id) => ({ id, type: TYPES[id] ?? "set" })),
    edges: ends.map(([, source, sourceHandle, target]) => ({ source, sourceHandle, target })),
  }
  const both = (...two: string[]) =>
    Object.entries(paths)
      .filter(([path]) => two.every((step) => path.split(" ").includes(step)))
      .reduce((sum, [, count]) => sum + count, 0)
  const traffic = estimateTraffic(definition, both, (step) => step === failed)
  return [...traffic.values()].map(({ count, isBound }) => `${isBound ? "≤" : ""}${count}`).join(" ")
}

test("an edge that goes around a branch has not the executions of that branch", () => {
  const edges = "if.true>check if.false>end check>end"
  expect(edgeCounts(edges, { "if check end": 3, "if end": 7 })).toBe("3 7 3")
  expect(edgeCounts(edges, { "if check end": 3 })).toBe("3 0 3")
})

test("parallel branches have all executions each", () => {
  expect(edgeCounts("a>b a>c b>d c>d a>d", { "a b c d": 4, "a c b d": 1 })).toBe("5 5 5 5 5")
})

test("an ambiguous count is given as a bound", () => {
  expect(edgeCounts("if.true>end if.false>end", { "if end": 5 })).toBe("≤5 ≤5")
})

test("in a loop one execution may take both ports, so nothing is subtracted", () => {
  const edges = "each.item>if if.true>check if.false>end check>end each.done>last"
  expect(edgeCounts(edges, { "each if check end last": 4, "each if end last": 1 })).toBe("5 4 ≤5 4 5")
})

test("an error edge has those that did not go on, and none of a step that never failed", () => {
  expect(edgeCounts("a>b a.error>end b>end", { "a b end": 8, "a end": 2 }, "a")).toBe("8 2 8")
  expect(edgeCounts("a>end a.error>end", { "a end": 8 })).toBe("8 0")
})

test("a pair that is absent was never taken, unless a bound has cut the pairs", () => {
  const steps = Object.entries({ a: 9, b: 5, c: 4, d: 2 }).map(([step, executions]) => ({ step, executions }))
  const pairs = [
    { a: "a", b: "b", executions: 5 },
    { a: "a", b: "c", executions: 4 },
  ]
  const [whole, cut] = [true, false].map((is_graph_whole) =>
    pairCounterForPaths({ steps, pairs, is_graph_whole } as PathsResponse),
  )
  expect([whole("b", "a"), whole("b", "c"), whole("a", "d"), whole("a", "a")]).toEqual([5, 0, 0, 9])
  expect([cut("b", "c"), cut("a", "d")]).toEqual([0, 2])
})

test("loops are folded, and so is an activity that follows itself", () => {
  const loops = [
    { step: "item", min: 3, max: 40 },
    { step: "pay", min: 2, max: 2 },
  ]
  expect(collapseRepeats({ steps: ["check", "item", "pay"], loops })).toEqual([
    "check",
    "item ×3–40",
    "pay ×2",
  ])
  expect(collapseRepeats({ steps: ["a", "b", "b", "b", "a"], loops: [] })).toEqual(["a", "b ×3", "a"])
  expect(variantId({ steps: ["a", "b"] })).not.toBe(variantId({ steps: ["b", "a"] }))
})

test("an activity that is called start is not the start of its graph", () => {
  const follows = countDirectlyFollows([
    { steps: ["start", "b", "b"], executions: 2 },
    { steps: ["start"], executions: 1 },
  ])
  expect(follows[0]).toEqual({ source: null, target: "start", count: 3 })
  expect(
    buildFollowsGraph(follows).definition.edges!.map(({ source, target }) => `${source}>${target}`),
  ).toEqual(["start>step-0", "step-0>step-1", "step-1>end", "step-0>end"])
})
