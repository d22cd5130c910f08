/** Finds a path of horizontal and vertical segments that avoids obstacles. */

import type { Point } from "./layout"

export interface Obstacle {
  left: number
  right: number
  top: number
  bottom: number
  /** The cost of each pixel of a path inside the obstacle. It is finite, so that a path always exists. */
  cost: number
  /** The distance at which a path passes the obstacle. */
  clearance: number
}

const BEND_COST = 30

/** Return the length of the part of a horizontal or vertical segment that is inside the obstacle. */
export function overlap(a: Point, b: Point, { left, right, top, bottom }: Obstacle): number {
  if ((a.x < left && b.x < left) || (a.x > right && b.x > right)) return 0
  if ((a.y < top && b.y < top) || (a.y > bottom && b.y > bottom)) return 0
  const width = Math.min(Math.max(a.x, b.x), right) - Math.max(Math.min(a.x, b.x), left)
  const height = Math.min(Math.max(a.y, b.y), bottom) - Math.max(Math.min(a.y, b.y), top)
  return width + height
}

const distance = (a: Point, b: Point) => Math.abs(a.x - b.x) + Math.abs(a.y - b.y)

export const segmentCost = (a: Point, b: Point, obstacles: Obstacle[]) =>
  obstacles.reduce((sum, one) => sum + overlap(a, b, one) * one.cost, distance(a, b))

/** The horizontal or the vertical lines of the grid. The arrays have one entry for each grid point. */
interface Lines {
  count: number
  length: number
  /** The difference between the indexes of adjacent lines, and of adjacent points on a line. */
  lineStride: number
  pointStride: number
  /** The cost of moving to the next point on the line. */
  moves: Float64Array
  /** The cost of the cheapest known path that arrives along this line, and the point of its last corner. */
  costs: Float64Array
  corners: Int32Array
}

function createLines(xs: number[], ys: number[], obstacles: Obstacle[], isVertical: boolean): Lines {
  const [across, along] = isVertical ? [xs, ys] : [ys, xs]
  const [lineStride, pointStride] = isVertical ? [1, xs.length] : [xs.length, 1]
  const size = xs.length * ys.length
  const moves = new Float64Array(size)
  const addCost = (line: number, from: number, to: number, cost: number) => {
    for (let n = 0; n + 1 < along.length && along[n] < to; n++)
      if (along[n + 1] > from)
        moves[line * lineStride + n * pointStride] +=
          cost * (Math.min(along[n + 1], to) - Math.max(along[n], from))
  }
  across.forEach((at, line) => {
    addCost(line, along[0], along.at(-1)!, 1)
    for (const { left, right, top, bottom, cost } of obstacles)
      if (isVertical && at >= left && at <= right) addCost(line, top, bottom, cost)
      else if (!isVertical && at >= top && at <= bottom) addCost(line, left, right, cost)
  })
  const [costs, corners] = [new Float64Array(size).fill(Infinity), new Int32Array(size)]
  return { count: across.length, length: along.length, lineStride, pointStride, moves, costs, corners }
}

/** Extend the paths that arrive along the `crossing` lines by a corner and a segment. Return whether any improved. */
function extendPaths(
  { count, length, lineStride, pointStride, moves, costs, corners }: Lines,
  crossing: Lines,
) {
  let isImproved = false
  for (let line = 0; line < count; line++)
    for (let direction = -1; direction <= 1; direction += 2) {
      let point = line * lineStride + (direction > 0 ? 0 : (length - 1) * pointStride)
      let cost = Infinity
      let corner = point
      for (let left = length - 1; left > 0; left--) {
        if (crossing.costs[point] + BEND_COST < cost) {
          cost = crossing.costs[point] + BEND_COST
          corner = point
        }
        const next = point + direction * pointStride
        cost += moves[direction > 0 ? point : next]
        point = next
        if (cost >= costs[point]) continue
        costs[point] = cost
        corners[point] = corner
        isImproved = true
      }
    }
  return isImproved
}

/** Return the ends and corners of the cheapest path on the grid of the lines that run alongside the obstacles. */
export function findOrthogonalPath(start: Point, end: Point, obstacles: Obstacle[]): Point[] {
  const [xs, ys] = [
    [start.x, end.x],
    [start.y, end.y],
  ]
  for (const { left, right, top, bottom, clearance } of obstacles) {
    xs.push(left - clearance, right + clearance)
    ys.push(top - clearance, bottom + clearance)
  }
  const [columns, rows] = [xs, ys].map((all) => [...new Set(all)].sort((a, b) => a - b))
  const [first, last] = [start, end].map(({ x, y }) => rows.indexOf(y) * columns.length + columns.indexOf(x))
  const [horizontal, vertical] = [false, true].map((isVertical) =>
    createLines(columns, rows, obstacles, isVertical),
  )
  horizontal.costs[first] = vertical.costs[first] = 0
  extendPaths(horizontal, vertical)
  while (extendPaths(vertical, horizontal) && extendPaths(horizontal, vertical));
  const points = [end]
  let lines = horizontal.costs[last] <= vertical.costs[last] ? horizontal : vertical
  for (let point = last; point !== first; lines = lines === horizontal ? vertical : horizontal) {
    point = lines.corners[point]
    points.unshift({ x: columns[point % columns.length], y: rows[Math.floor(point / columns.length)] })
  }
  return points
}
