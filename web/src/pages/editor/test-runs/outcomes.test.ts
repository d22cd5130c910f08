import { expect, test } from "vitest"
import type { Definition, Execution, Json, StepStatus } from "../../../api"
import { isFirstToSend, isInLoop, outcomesOf, type Run, findStaleSteps, testedStep } from "./outcomes"
import { pinnedValues, pinSizeError, withPinnedResult } from "./samples"

const step = (id: string, data: Record<string, Json> = {}, type = "set") => ({ id, type, data })
const CHAIN: Definition = {
  nodes: [step("a", { x: 1, y: 2 }), step("b"), step("c")],
  edges: [
    { source: "a", target: "b" },
    { source: "b", target: "c" },
  ],
}
const LOOP: Definition = {
  nodes: [step("each", {}, "for_each"), step("a"), step("b"), step("sum")],
  edges: [
    { source: "each", sourceHandle: "item", target: "a" },
    { source: "a", target: "b" },
    { source: "each", sourceHandle: "done", target: "sum" },
  ],
}

function run(
  id: string,
  definition: Definition,
  steps: [string, StepStatus][],
  results: Record<string, Json>,
): Run {
  const all = steps.map(([id, status]) => ({ id, status, attempt: 1, path: [] }))
  return {
    execution: { id, tags: {}, steps: all, node_results: results } as unknown as Execution,
    definition,
    inputs: {},
  }
}

const done = (...ids: string[]) => ids.map((id): [string, StepStatus] => [id, "completed"])
const FULL_RUN = run("1", CHAIN, done("a", "b", "c"), { a: 1, b: 2, c: 3 })

function stepTestRun(of: string, given: string[], results: Record<string, Json>): Run {
  const found = run("2", CHAIN, done(...given, of), {})
  found.execution.tags.trial = of
  return { ...found, testRun: { results, given } }
}

test("a test run replaces its step's value, and makes downstream steps stale", () => {
  const outcomes = outcomesOf([stepTestRun("b", ["a"], { b: 20 }), FULL_RUN], 0)
  expect([...outcomes].map(([id, { value }]) => [id, value])).toEqual([
    ["a", 1],
    ["b", 20],
    ["c", 3],
  ])
  expect([...findStaleSteps(CHAIN, outcomes)]).toEqual(["c"])
})

test("a changed step and its downstream steps are stale, but a moved or relabelled one is not", () => {
  const outcomes = outcomesOf([FULL_RUN], 0)
  const withFirst = (first: object) => ({
    ...CHAIN,
    nodes: [{ ...CHAIN.nodes![0], ...first }, ...CHAIN.nodes!.slice(1)],
  })
  expect(
    findStaleSteps(withFirst({ position: { x: 9, y: 9 }, data: { y: 2, x: 1, label: "A" } }), outcomes).size,
  ).toBe(0)
  expect([...findStaleSteps(withFirst({ data: { x: 5, y: 2 } }), outcomes)]).toEqual(["a", "b", "c"])
  expect([...findStaleSteps({ ...CHAIN, edges: [CHAIN.edges![0]] }, outcomes)]).toEqual(["c"])
})

test("in a loop a failed round is what is shown, and the body's last step has the value of the chosen item", () => {
  const steps = [...done("each", "a"), ["a", "failed"], ["a", "running"], ...done("b", "b")] as [
    string,
    StepStatus,
  ][]
  const outcomes = outcomesOf([run("1", LOOP, steps, { each: { results: [10, 11] } })], 1)
  expect(outcomes.get("a")).toMatchObject({ status: "failed", rounds: [2, 3], value: undefined })
  expect(outcomes.get("b")!.value).toBe(11)
  expect(LOOP.nodes!.map(({ id }) => isInLoop(LOOP, id))).toEqual([false, true, true, false])
})

test("a step that is called like a part of every object has no value by that", () => {
  const definition = { nodes: [step("constructor")] }
  expect(
    outcomesOf([run("1", definition, [["constructor", "failed"]], {})], 0).get("constructor")!.value,
  ).toBe(undefined)
})

test("removing a pin restores the definition, and preserves other sample data", () => {
  expect(withPinnedResult(withPinnedResult(CHAIN, "a", null), "a", undefined)).toEqual(CHAIN)
  const definition = withPinnedResult({ _samples: { expect: 1 } }, "a", null)
  expect(definition._samples).toEqual({ expect: 1, results: { a: null } })
  expect(pinnedValues({ _samples: "by another tool" }, "results")).toEqual({})
})

test("what is too big for a draft, or lies in the store, is not pinned", () => {
  expect(pinSizeError("x".repeat(1000))).toBe("")
  expect(pinSizeError("x".repeat(300_000))).toMatch(/293.0 KiB.*256.0 KiB/)
  expect(pinSizeError({ file: { $payload: "abc" } })).toMatch(/store/)
})

function failed(definition: Definition, steps: [string, StepStatus][]): Run {
  const found = run("1", definition, steps, {})
  found.execution.status = "failed"
  for (const one of found.execution.steps!) if (["pending", "skipped"].includes(one.status)) one.attempt = 0
  return found
}
const PARTIAL_RUN = failed(CHAIN, [...done("a"), ["b", "failed"], ["c", "pending"]])

test("a correction sends unasked only what its own run has not come to", () => {
  expect(isFirstToSend([PARTIAL_RUN], CHAIN, ["c"])).toBe(true)
  expect(isFirstToSend([PARTIAL_RUN], CHAIN, ["b", "c"])).toBe(false)
  expect(isFirstToSend([stepTestRun("c", ["b"], { c: 1 }), PARTIAL_RUN], CHAIN, ["c"])).toBe(false)
  expect(isFirstToSend([{ ...PARTIAL_RUN, foreign: "1" }], CHAIN, ["c"])).toBe(false)
})

test("repeating a write needs confirmation after a rename, and after a test run has skipped it", () => {
  expect(isFirstToSend([PARTIAL_RUN], { nodes: [step("renamed"), step("b"), step("c")] }, ["renamed"])).toBe(
    false,
  )
  const passing = { ...failed(CHAIN, [["a", "skipped"]]), testRun: { results: {}, given: [] } }
  passing.execution.tags.trial = "c"
  expect(isFirstToSend([passing, PARTIAL_RUN], CHAIN, ["a"])).toBe(false)
})

test("a loop's body has run with its loop, and a correction does not know what was sent before it", () => {
  expect(isFirstToSend([failed(LOOP, [...done("each"), ["sum", "failed"]])], LOOP, ["b"])).toBe(false)
  expect(isFirstToSend([failed(LOOP, [["each", "pending"]])], LOOP, ["b"])).toBe(true)
  const second = failed(CHAIN, [
    ["a", "failed"],
    ["b", "pending"],
  ])
  second.execution.tags = { trial: "*", corrects: "0" }
  expect(isFirstToSend([second], CHAIN, ["b"])).toBe(false)
})

test("an execution with a user-defined `trial` tag is a full run", () => {
  const tagged = run("1", CHAIN, done("a"), {})
  tagged.execution.tags.trial = "14 days"
  expect(testedStep(tagged)).toBeUndefined()
})
