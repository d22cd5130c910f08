/** Routes an edge around the steps between its ends. Otherwise it would appear to lead through them. */

import type { Box } from "./layout"

const CLEARANCE = 26

/** Return the y coordinate at which the edge passes below its obstacles, or undefined if there are none. */
export function findDetourY(source: Box, target: Box, all: Box[]): number | undefined {
  const [left, right] = [source.x + source.width, target.x]
  const [from, to] = [source, target].map(({ y, height }) => y + height / 2)
  const between = all.filter(({ x, width }) => x > left && x + width < right)
  const isAt = (height: number, box: Box) =>
    Math.abs(height - box.y - box.height / 2) < (box.height + CLEARANCE) / 2
  const straightAt = ({ x, width }: Box) => from + ((to - from) * (x + width / 2 - left)) / (right - left)
  let detourY: number | undefined
  let hit = between.find((box) => isAt(straightAt(box), box))
  while (hit) {
    const below = (detourY = hit.y + hit.height + CLEARANCE)
    hit = between.find((box) => isAt(below, box))
  }
  return detourY
}
