import { expect, test } from "vitest"
import { routeEdges, type StepShape } from "./edgeRouting"
import { ERROR_LABEL, heightOf, labelsWidthOf, type Point, WIDTH } from "./layout"

const PORTS = ["approved", "rejected", "timeout"]
const plain = (x: number, y: number): StepShape => ({ x, y, ports: [""] })

/** Return points along a path that consists of M, H, L, Q and C commands. */
function pointsOn(path: string): Point[] {
  const points: Point[] = []
  const between = (all: Point[], t: number): Point =>
    all.length < 2
      ? all[0]
      : between(
          all
            .slice(1)
            .map((b, n) => ({ x: all[n].x + (b.x - all[n].x) * t, y: all[n].y + (b.y - all[n].y) * t })),
          t,
        )
  for (const [, command, text] of path.matchAll(/([A-Z])([^A-Z]+)/g)) {
    const numbers = text.split(" ").map(Number)
    const last = points.at(-1)
    if (command === "H") numbers.push(last!.y)
    const controls = numbers.flatMap((x, n) => (n % 2 ? [] : { x, y: numbers[n + 1] }))
    for (let n = 0; n <= 40; n++) points.push(between(last ? [last, ...controls] : controls, n / 40))
  }
  return points
}

const isIn = ({ x, y }: Point, left: number, top: number, width: number, height: number) =>
  x > left && x < left + width && y > top && y < top + height

test("no edge crosses the label of another port, wherever its target is", () => {
  const ask = { x: 0, y: 0, ports: PORTS, isErrorJoined: true }
  const errorLeft = WIDTH / 2 - ERROR_LABEL.offset - ERROR_LABEL.width
  const labelAt = (at: Point) =>
    isIn(at, errorLeft, heightOf(PORTS), ERROR_LABEL.width, ERROR_LABEL.height)
      ? "error"
      : PORTS.find((_, n) => isIn(at, WIDTH + 8, n * 20 + 2, labelsWidthOf(PORTS) - 8, 16))
  for (const x of [-500, -230, -100, 0, 150, 210, 260, 290, 330, 700])
    for (const y of [-300, -75, -20, 4, 40, 90, 300]) {
      if (x > -220 && x < 290 && y > -70 && y < 85) continue // the target would cover the step or its labels
      const edges = [...PORTS, "error"].map((sourceHandle) => ({ source: "ask", target: "to", sourceHandle }))
      const steps = new Map(Object.entries({ ask, to: plain(x, y) }))
      for (const [{ sourceHandle }, { path }] of routeEdges(steps, edges)) {
        const crossed = pointsOn(path).flatMap((at) => labelAt(at) ?? [])
        expect(
          crossed.filter((port) => port !== sourceHandle),
          `${sourceHandle} to ${x}, ${y}`,
        ).toEqual([])
      }
    }
}, 20_000)

test("an edge is a curve unless steps are in its way", () => {
  const route = (...others: StepShape[]) => {
    const steps = new Map([plain(0, 0), plain(600, 0), ...others].map((step, n) => [`${n}`, step]))
    const [{ path }] = routeEdges(steps, [{ source: "0", target: "1" }]).values()
    expect(pointsOn(path).filter((at) => others.some(({ x, y }) => isIn(at, x, y, WIDTH, 52)))).toEqual([])
    return path
  }
  expect(route(plain(300, 80), plain(900, 0))).toContain("C")
  expect(route(plain(300, -10))).not.toContain("C")
  expect(route(plain(300, -10), plain(300, 45), plain(300, -65))).not.toContain("C")
})

test("edges from different ports to different steps do not share a line", () => {
  const steps = new Map(
    Object.entries({ ask: { x: 0, y: 0, ports: PORTS }, a: plain(0, 200), b: plain(0, 300) }),
  )
  const edges = ["a", "b"].map((target, n) => ({ source: "ask", target, sourceHandle: PORTS[n] }))
  const [one, other] = [...routeEdges(steps, edges).values()].map(({ path }) => pointsOn(path))
  const shared = one.filter((a) => other.some((b) => Math.hypot(a.x - b.x, a.y - b.y) < 2))
  expect(new Set(shared.map(({ x, y }) => `${Math.round(x / 10)} ${Math.round(y / 10)}`)).size).toBeLessThan(
    5,
  )
})

test("a huge, tangled graph is routed in bounded time", () => {
  const all = Array.from({ length: 2000 }, (_, n) => n)
  const steps = new Map(
    all.map((n) => [`${n}`, { x: (n % 40) * 320, y: Math.floor(n / 40) * 90, ports: PORTS }]),
  )
  const edges = all.map((n) => ({
    source: `${n}`,
    target: `${(n * 37 + 11) % 2000}`,
    sourceHandle: "rejected",
  }))
  expect(routeEdges(steps, edges).size).toBe(2000)
}, 20_000)
