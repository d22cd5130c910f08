/** Of a big drawing, what is far out of view is not laid out: the browser pays for each element in each frame, seen or not. */

import type { Edge } from "@xyflow/react"
import type { Box } from "../../../graph/layout"
import type { FlowElements, FlowNode } from "./flowElements"

/** With fewer steps it gains nothing. */
export const CULLING_STEPS_MIN = 60
const OVERSCAN = 0.25 // of the view, at each side

/** The area that is laid out for this view: the one `before`, for as long as that holds the view and not much more. */
export function renderAreaFor(view: Box, before: Box | undefined): Box {
  const containsView =
    before &&
    before.x <= view.x &&
    before.y <= view.y &&
    before.x + before.width >= view.x + view.width &&
    before.y + before.height >= view.y + view.height
  if (containsView && before.width < view.width * (1 + 4 * OVERSCAN)) return before
  const [x, y] = [view.width * OVERSCAN, view.height * OVERSCAN]
  return { x: view.x - x, y: view.y - y, width: view.width + 2 * x, height: view.height + 2 * y }
}

const OVERHANG = 120 // of the names of ports, and of an edge beyond its ends

const offscreenCache = new WeakMap<FlowNode | Edge, FlowNode | Edge>()

/** Always the same object for the same one. A hidden step would lose its edges, too. */
function asOffscreen<T extends FlowNode | Edge>(one: T): T {
  if (!offscreenCache.has(one))
    offscreenCache.set(one, "source" in one ? { ...one, hidden: true } : { ...one, className: "away" })
  return offscreenCache.get(one) as T
}

export function cullElements({ nodes, edges }: FlowElements, area: Box): FlowElements {
  // On which sides of the area it lies. An edge whose ends share a side does not cross the area.
  const sidesOf = ({ position: { x, y }, width = 0, height = 0 }: FlowNode) =>
    (x + width + OVERHANG < area.x ? 1 : 0) |
    (x - OVERHANG > area.x + area.width ? 2 : 0) |
    (y + height + OVERHANG < area.y ? 4 : 0) |
    (y - OVERHANG > area.y + area.height ? 8 : 0)
  const sides = new Map(nodes.map((node) => [node.id, node.focusable ? 0 : sidesOf(node)]))
  return {
    nodes: nodes.map((node) => (sides.get(node.id) ? asOffscreen(node) : node)),
    edges: edges.map((edge) =>
      sides.get(edge.source)! & sides.get(edge.target)! ? asOffscreen(edge) : edge,
    ),
  }
}
