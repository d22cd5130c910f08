/**
 * Routes edges around port labels and steps. An edge that crossed one would appear to start there.
 *
 * An edge runs straight until it is past the labels of its own step. It continues as a curve if nothing is in the way,
 * and with right angles otherwise.
 */

import { UNDO_PORT } from "./handlers"
import {
  ERROR_LABEL,
  ERROR_PORT,
  heightOf,
  labelsWidthOf,
  type Point,
  portPosition,
  UNDO_LABEL,
  WIDTH,
} from "./layout"
import { findOrthogonalPath, type Obstacle, overlap, segmentCost } from "./orthogonalPath"

export interface StepShape extends Point {
  ports: string[]
  isErrorJoined?: boolean
  isUndoJoined?: boolean
}

export interface EdgeEnds {
  source: string
  target: string
  sourceHandle?: string | null
}

/** The SVG path of an edge, and the position of its label. */
export type Route = { path: string; labelX: number; labelY: number }

const COSTS = { label: 2000, step: 50, edge: 2 }
const CURVE_WIDTH_MIN = 12
const CORNER_RADIUS = 10
const DETAILED_EDGES_MAX = 200 // in larger graphs, edges avoid only labels and the steps at their ends
const SEARCHES_MAX = 16 // for one edge
const WORK_MAX = 10_000_000 // for one graph, so that a huge, tangled one does not freeze the page

function obstacleAround(a: Point, b: Point, margin: number, cost: number, clearance: number): Obstacle {
  const [left, right] = [Math.min(a.x, b.x) - margin, Math.max(a.x, b.x) + margin]
  const [top, bottom] = [Math.min(a.y, b.y) - margin, Math.max(a.y, b.y) + margin]
  return { left, right, top, bottom, cost, clearance }
}

function obstaclesOf({ x, y, ports, isErrorJoined, isUndoJoined }: StepShape) {
  const [right, bottom, labelsWidth] = [x + WIDTH, y + heightOf(ports), labelsWidthOf(ports)]
  const label = (a: Point, b: Point) => obstacleAround(a, b, 2, COSTS.label, 8)
  const labels = labelsWidth ? [label({ x: right + 6, y }, { x: right + labelsWidth, y: bottom })] : []
  const addBelow = (port: string, { offset, width, height }: typeof ERROR_LABEL) => {
    const end = x + portPosition(port, ports).x - offset
    labels.push(label({ x: end - width, y: bottom }, { x: end, y: bottom + height }))
  }
  if (isErrorJoined) addBelow(ERROR_PORT, ERROR_LABEL)
  if (isUndoJoined) addBelow(UNDO_PORT, UNDO_LABEL)
  return { body: obstacleAround({ x, y }, { x: right, y: bottom }, 5, COSTS.step, 10), labels }
}

/** Return whether the curve from `start` to `end`, which is monotonic in both directions, crosses the obstacle. */
function curveCrosses(start: Point, end: Point, { left, right, top, bottom }: Obstacle): boolean {
  if (right <= start.x || left >= end.x) return false
  const yAt = (x: number) => {
    const share = (x - start.x) / (end.x - start.x)
    let t = 0.5
    for (let step = 0.25; step > 1e-4; step /= 2) t += t * (1.5 - 1.5 * t + t * t) < share ? step : -step
    return start.y + (end.y - start.y) * t * t * (3 - 2 * t)
  }
  const [first, last] = [yAt(left), yAt(right)]
  return Math.max(first, last) > top && Math.min(first, last) < bottom
}

function curvedRoute(port: Point, start: Point, end: Point): Route {
  const [labelX, labelY] = [(start.x + end.x) / 2, (start.y + end.y) / 2]
  const curve = `C${labelX} ${start.y} ${labelX} ${end.y} ${end.x} ${end.y}`
  return { path: `M${port.x} ${port.y}H${start.x}${curve}`, labelX, labelY }
}

const segmentsOf = (points: Point[]) => points.slice(1).map((to, index) => [points[index], to] as const)

/** Return a route with rounded corners. Its label is on the longest horizontal segment. */
function angledRoute(points: Point[]): Route {
  const near = (corner: Point, other: Point) => {
    const inset = (length: number) => Math.max(-CORNER_RADIUS, Math.min(CORNER_RADIUS, length / 2))
    return `${corner.x + inset(other.x - corner.x)} ${corner.y + inset(other.y - corner.y)}`
  }
  const parts = points.map((at, index) => {
    const [before, after] = [points[index - 1], points[index + 1]]
    if (before && after) return `L${near(at, before)}Q${at.x} ${at.y} ${near(at, after)}`
    return `${before ? "L" : "M"}${at.x} ${at.y}`
  })
  const [[a, b]] = segmentsOf(points).sort(([a, b], [c, d]) => Math.abs(c.x - d.x) - Math.abs(a.x - b.x))
  return { path: parts.join(""), labelX: (a.x + b.x) / 2, labelY: (a.y + b.y) / 2 }
}

/** Find a path that avoids `all` obstacles. For speed, each search knows only those that earlier searches ran into. */
function findDetour(start: Point, end: Point, first: Obstacle[], all: Obstacle[], budget: { work: number }) {
  const known = new Set(first)
  let best = { points: [start, end], cost: Infinity }
  for (let search = 0; search < SEARCHES_MAX; search++) {
    const points = findOrthogonalPath(start, end, [...known])
    if (budget.work < 0) return points
    const segments = segmentsOf(points)
    budget.work -= 20 * known.size ** 2 + all.length * segments.length
    const hit = all.filter((one) => segments.some(([a, b]) => overlap(a, b, one)))
    const cost = segments.reduce((sum, [a, b]) => sum + segmentCost(a, b, hit), 0)
    if (cost < best.cost) best = { points, cost }
    const unknown = hit.filter((one) => !known.has(one))
    if (!unknown.length) break
    if (budget.work < 0) break
    for (const one of unknown) known.add(one)
  }
  return best.points
}

/** Return the route of each edge whose steps exist. `hasLabels` leaves space for labels between parallel edges. */
export function routeEdges<Edge extends EdgeEnds>(
  steps: Map<string, StepShape>,
  edges: Edge[],
  hasLabels = false,
): Map<Edge, Route> {
  const isDetailed = Math.max(steps.size, edges.length) <= DETAILED_EDGES_MAX
  const byStep = new Map([...steps].map(([id, step]) => [id, obstaclesOf(step)]))
  const obstacles = [...byStep.values()].flatMap(({ body, labels }) =>
    isDetailed ? [body, ...labels] : labels,
  )
  const lines: { edge: Edge; obstacle: Obstacle }[] = []
  const budget = { work: WORK_MAX }
  const routes = new Map<Edge, Route>()
  for (const edge of edges) {
    const [source, target] = [steps.get(edge.source), steps.get(edge.target)]
    if (!source || !target) continue
    const [from, to] = [byStep.get(edge.source)!, byStep.get(edge.target)!]
    const offset = portPosition(edge.sourceHandle ?? "", source.ports)
    const isOnRight = offset.x === WIDTH
    const port = { x: source.x + offset.x, y: source.y + offset.y }
    const start = { x: port.x + (isOnRight ? labelsWidthOf(source.ports) : 0), y: port.y }
    const end = { x: target.x, y: target.y + heightOf(target.ports) / 2 }
    const own = [from.body, ...from.labels, to.body, ...to.labels]
    const canCurve = isOnRight && end.x - start.x >= CURVE_WIDTH_MIN
    if (canCurve && !obstacles.some((one) => curveCrosses(start, end, one) && !own.includes(one))) {
      routes.set(edge, curvedRoute(port, start, end))
      continue
    }
    // Edges may share a line only if they have the same port or the same target. Otherwise they could be confused.
    const mayShare = ({ source, sourceHandle, target }: Edge) =>
      !hasLabels && (target === edge.target || (source === edge.source && sourceHandle === edge.sourceHandle))
    const others = lines.flatMap((line) => (mayShare(line.edge) ? [] : line.obstacle))
    const points = findDetour(start, end, own, others.length ? [...obstacles, ...others] : obstacles, budget)
    routes.set(edge, angledRoute([port, ...points]))
    if (isDetailed)
      for (const [a, b] of segmentsOf(points)) {
        const margin = hasLabels && a.y === b.y ? 16 : 4
        lines.push({ edge, obstacle: obstacleAround(a, b, margin, COSTS.edge, 4) })
      }
  }
  return routes
}
