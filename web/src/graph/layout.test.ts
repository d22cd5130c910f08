import { expect, test } from "vitest"
import { allPortsOf, autoLayout, nextPortOf, portsInOrder, portsOf, positionsOf } from "./layout"

const chain = (length: number) => ({
  nodes: Array.from({ length }, (_, place) => ({ id: `${place}` })),
  edges: Array.from({ length: length - 1 }, (_, place) => ({ source: `${place}`, target: `${place + 1}` })),
})

test("steps do not overlap in small or large graphs", () => {
  for (const length of [1, 40, 1000]) {
    const { nodes, edges } = chain(length)
    const places = new Set(
      [...autoLayout(nodes, edges).values()].map(({ x, y }) => `${Math.round(x)} ${Math.round(y)}`),
    )
    expect(places.size).toBe(length)
  }
})

test("a long chain becomes lines, so that its steps can be read", () => {
  const { nodes, edges } = chain(60)
  const all = [...autoLayout(nodes, edges).values()]
  const [width, height] = [Math.max(...all.map(({ x }) => x)), Math.max(...all.map(({ y }) => y))]
  expect(width / height).toBeLessThan(5)
})

test("steps of a cycle are drawn too", () => {
  const nodes = [...chain(400).nodes, { id: "a" }, { id: "b" }]
  const edges = [
    { source: "a", target: "b" },
    { source: "b", target: "a" },
  ]
  expect(autoLayout(nodes, edges).size).toBe(402)
})

test("positions of the original editor hold, unless steps lie on each other", () => {
  const at = (x: number) => ({ position: { x, y: 0 } })
  expect(
    positionsOf({
      nodes: [
        { id: "a", ...at(7) },
        { id: "b", ...at(300) },
      ],
    }).get("a"),
  ).toEqual({ x: 7, y: 0 })
  expect(
    positionsOf({
      nodes: [
        { id: "a", ...at(0) },
        { id: "b", ...at(0) },
      ],
    }).get("b"),
  ).not.toEqual({ x: 0, y: 0 })
})

test("ports are ordered like their target steps", () => {
  const edges = [
    { source: "ask", target: "yes", sourceHandle: "approved" },
    { source: "ask", target: "no", sourceHandle: "rejected" },
  ]
  const positions = new Map([
    ["yes", { x: 0, y: 90 }],
    ["no", { x: 0, y: 10 }],
  ])
  const ports = portsInOrder({ id: "ask", type: "approval" }, edges, 2, (id) => positions.get(id))
  expect(ports).toEqual(["rejected", "approved", "timeout"])
})

test("steps may be called as JavaScript calls its own things", () => {
  const nodes = [{ id: "constructor" }, { id: "__proto__" }]
  const edges = [{ source: "constructor", target: "__proto__" }]
  expect(autoLayout(nodes, edges).get("__proto__")!.x).toBeGreaterThan(
    autoLayout(nodes, edges).get("constructor")!.x,
  )
})

test("a step without a position moves none that has one", () => {
  const nodes = [
    { id: "a", position: { x: 0.5, y: 7 } },
    { id: "b", position: { x: 260, y: 7 } },
    { id: "new" },
  ]
  const positions = positionsOf({ nodes, edges: [{ source: "a", target: "new" }] })
  expect([...positions.values()]).toEqual([nodes[0].position, nodes[1].position, { x: 253, y: 81 }])
})

test("ports are those that the engine takes at that level", () => {
  const of = (type: string, level: number, data = {}) => allPortsOf({ id: "a", type, data }, [], level)
  expect(of("http", 1)).toEqual([""])
  expect(of("http", 2)).toEqual(["", "error"])
  expect(of("for_each", 1)).toEqual([""])
  expect(of("for_each", 2)).toEqual(["item", "done", "error"])
  expect(of("partition", 2)).toEqual(["", "error"])
  expect(of("try_catch", 2, { error_output_path: "caught" })).toEqual(["", "caught", "error"])
  expect(of("switch", 1, { cases: [{ output_path: "a" }, null, { is_default: true }] })).toEqual([
    "a",
    "default",
  ])
  expect(of("approval", 2)).toEqual(["approved", "rejected", "timeout", "always", "error"])
  expect(of("approval", 2, { choices: ["refund", "voucher"], remind: "1h" }).join()).toBe(
    "refund,voucher,remind,timeout,always,error",
  )
})

test("an edge without a port is not drawn as if it left by true, and of a loop it is done", () => {
  const edges = [{ source: "a", target: "b" }]
  expect(portsOf({ id: "a", type: "condition" }, edges, 2)).toEqual(["", "true", "false"])
  expect(portsOf({ id: "a", type: "for_each" }, edges, 2)).toEqual(["item", "done"])
})

test("the next step is joined at the first port that has no edge and can be taken", () => {
  const next = (type: string, used: string[], data = {}) => {
    const edges = used.map((sourceHandle) => ({ source: "a", target: "b", sourceHandle }))
    return nextPortOf({ id: "a", type, data }, edges, 2)
  }
  expect([next("condition", []), next("condition", ["true"])]).toEqual(["true", "false"])
  expect([next("for_each", []), next("for_each", ["item"])]).toEqual(["item", "done"])
  expect(next("for_each", ["item", "done"])).toBe("done")
  expect(next("approval", ["approved", "rejected"])).toBe("approved")
  expect(next("approval", ["approved", "rejected"], { timeout: "1h" })).toBe("timeout")
  expect(next("http", [""])).toBe("")
})

test("the target of the first edge is above the target of the second", () => {
  const nodes = [{ id: "if", type: "condition" }, { id: "yes" }, { id: "no" }, { id: "end" }]
  const edges = ["if yes", "if no", "yes end", "no end"].map((line) => {
    const [source, target] = line.split(" ")
    return { source, target }
  })
  for (const some of [edges.slice(0, 2), edges])
    expect(autoLayout(nodes, some).get("yes")!.y).toBeLessThan(autoLayout(nodes, some).get("no")!.y)
})
