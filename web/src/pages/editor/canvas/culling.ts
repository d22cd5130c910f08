/** Skips the layout of elements far outside the viewport. Each element costs time in every frame, visible or not. */

import type { Edge } from "@xyflow/react"
import type { Box } from "../../../graph/layout"
import type { FlowElements, FlowNode } from "./flowElements"

/** Culling does not speed up graphs with fewer steps. */
export const CULLING_STEPS_MIN = 60
const OVERSCAN = 0.25 // the fraction of the viewport that is added on each side

/** Return the area to render. The previous area is reused while it contains the viewport and is not much larger. */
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

const OVERHANG = 120 // how far port names and edges extend beyond their steps

const offscreenCache = new WeakMap<FlowNode | Edge, FlowNode | Edge>()

/** Return the cached offscreen copy of an element. Steps use a class, because `hidden` would hide their edges too. */
function asOffscreen<T extends FlowNode | Edge>(one: T): T {
  if (!offscreenCache.has(one))
    offscreenCache.set(one, "source" in one ? { ...one, hidden: true } : { ...one, className: "away" })
  return offscreenCache.get(one) as T
}

export function cullElements({ nodes, edges }: FlowElements, area: Box): FlowElements {
  // A bit mask of the sides beyond which a node lies. An edge whose ends share a side does not cross the area.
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
