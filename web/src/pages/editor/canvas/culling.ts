/** Of a big drawing, what is far out of view is not laid out: the browser pays for each element in each frame, seen or not. */

import type { Edge } from "@xyflow/react"
import type { Box } from "../../../graph/layout"
import type { Shown, ShownNode } from "./shown"

/** With fewer steps it gains nothing. */
export const CULLED_MIN = 60
const SPARE = 0.25 // of the view, at each side

/** The area that is laid out for this view: the one `before`, for as long as that holds the view and not much more. */
export function areaFor(view: Box, before: Box | undefined): Box {
  const holds =
    before &&
    before.x <= view.x &&
    before.y <= view.y &&
    before.x + before.width >= view.x + view.width &&
    before.y + before.height >= view.y + view.height
  if (holds && before.width < view.width * (1 + 4 * SPARE)) return before
  const [x, y] = [view.width * SPARE, view.height * SPARE]
  return { x: view.x - x, y: view.y - y, width: view.width + 2 * x, height: view.height + 2 * y }
}

const REACH = 120 // of the names of ports, and of an edge beyond its ends

const awayOf = new WeakMap<ShownNode | Edge, ShownNode | Edge>()

/** Always the same object for the same one. A hidden step would lose its edges, too. */
function away<T extends ShownNode | Edge>(one: T): T {
  if (!awayOf.has(one))
    awayOf.set(one, "source" in one ? { ...one, hidden: true } : { ...one, className: "away" })
  return awayOf.get(one) as T
}

export function culled({ nodes, edges }: Shown, area: Box): Shown {
  // On which sides of the area it lies. An edge whose ends share a side does not cross the area.
  const sidesOf = ({ position: { x, y }, width = 0, height = 0 }: ShownNode) =>
    (x + width + REACH < area.x ? 1 : 0) |
    (x - REACH > area.x + area.width ? 2 : 0) |
    (y + height + REACH < area.y ? 4 : 0) |
    (y - REACH > area.y + area.height ? 8 : 0)
  const sides = new Map(nodes.map((node) => [node.id, node.focusable ? 0 : sidesOf(node)]))
  return {
    nodes: nodes.map((node) => (sides.get(node.id) ? away(node) : node)),
    edges: edges.map((edge) => (sides.get(edge.source)! & sides.get(edge.target)! ? away(edge) : edge)),
  }
}
