import { expect, test } from "vitest"
import type { HistoryEvent } from "../../../api"
import { canonicalExpression, hasChangesIn, memberOf } from "../../../components/valueTrace"
import { replay } from "../replay"
import {
  loopBodiesOf,
  filterToIteration,
  enclosingLoops,
  parseIterationPath,
  iterationForStep,
  countIterations,
  parseEventNumber,
  nearestStepEnd,
} from "./navigation"

const history = (...entries: [type: string, step?: string, path?: number[]][]): HistoryEvent[] =>
  entries.map(([type, step, path], index) => ({
    seq: index + 1,
    time: "2026-01-01T00:00:00Z",
    type,
    step,
    path,
  }))

const bodies = loopBodiesOf({
  language: 2,
  nodes: [
    ...["cells", "rows", "others"].map((id) => ({ id, type: "for_each" })),
    ...["cell", "row", "sum", "other"].map((id) => ({ id, type: "expression" })),
  ],
  edges: [
    { source: "rows", sourceHandle: "item", target: "cells" },
    { source: "cells", sourceHandle: "item", target: "cell" },
    { source: "cells", sourceHandle: "done", target: "row" },
    { source: "rows", sourceHandle: "done", target: "sum" },
    { source: "others", sourceHandle: "item", target: "other" },
  ],
})

test("a whole step leads to the nearest event at which one has ended or failed", () => {
  const events = history(
    ["execution_started"],
    ["step_completed", "a"],
    ["step_started", "b"],
    ["attempt_failed", "b"],
    ["step_completed", "b"],
  )
  const from = (seq: number, direction: 1 | -1) => nearestStepEnd(events, seq, direction)?.seq
  expect([1, 2, 3, 4, 5].map((seq) => from(seq, 1))).toEqual([2, 4, 4, 5, undefined])
  expect([1, 2, 3, 4, 5, 99].map((seq) => from(seq, -1))).toEqual([undefined, undefined, 2, 2, 4, 5])
})

test("an invalid event or iteration in a URL is ignored", () => {
  expect(["31", "0", "-1", "1e3", "x", null].map(parseEventNumber).filter(Boolean)).toEqual([31])
  expect(["2.0", "2.", "a", "", null].map(parseIterationPath).filter(Boolean)).toEqual([[2, 0]])
})

test("a step has the loops around it, the outermost first", () => {
  expect(["cell", "row", "sum"].map((step) => enclosingLoops(bodies, step))).toEqual([
    ["rows", "cells"],
    ["rows"],
    [],
  ])
})

test("selecting another step retains the iteration only for shared loops", () => {
  expect(iterationForStep(bodies, "cell", [2, 1], "row")).toEqual([2])
  for (const step of ["cell", "sum", "other"])
    expect(iterationForStep(bodies, "row", [2], step)).toBeUndefined()
})

const states = replay(
  history(
    ["step_completed", "cell", [0, 0]],
    ["step_failed", "cell", [1, 4]],
    ["step_completed", "row", [0]],
    ["step_completed", "other", [7]],
  ),
)

test("rounds are counted in their own loop and outer round, by the history and by what the node names", () => {
  expect(countIterations(states, [], bodies, "rows", [])).toEqual({ startedCount: 2, failed: [1] })
  expect(countIterations(states, [], bodies, "cells", [0])).toEqual({ startedCount: 1, failed: [] })
  const entries = [{ step: "cells", path: [1, 2999], status: "failed" }]
  expect(countIterations(states, entries, bodies, "cells", [1])).toEqual({
    startedCount: 3000,
    failed: [4, 2999],
  })
})

test("a chosen round hides the other rounds of its loops, and nothing else", () => {
  expect([...filterToIteration(states, bodies, "cell", [0, 0]).keys()]).toEqual([
    "cell[0.0]",
    "row[0]",
    "other[7]",
  ])
})

test("a part of a value has one name, however the node has quoted it", () => {
  const name = ["my step", "größe", 0, "total"].reduce<string>(memberOf, "node")
  expect(name).toBe('node["my step"]["größe"][0].total')
  expect(canonicalExpression('node["my step"]["gr\\u00f6\\u00dfe"][0]["total"]')).toBe(name)
  const changes = new Map([["node.ab.c", {}]])
  expect(["node.ab", "node.a"].map((outer) => hasChangesIn(changes, outer))).toEqual([true, false])
})
