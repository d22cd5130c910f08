/** Wraps a long graph into rows, because its steps would be too small to read in a single row. */

import type { Box, Point, Positions } from "./layout"

export interface Size {
  width: number
  height: number
}

/** The space for the graph in the editor, in a window of 1280 by 800 pixels. */
export const EDITOR_AREA: Size = { width: 570, height: 580 }
/** Down to this zoom, the enlarged text of a step is readable. See `showDetail`. */
export const READABLE_ZOOM_MIN = 0.6
/** A graph that fits at this zoom gets no further rows. */
const COMFORTABLE_ZOOM = 0.72
const ROW_GAP = 56

export const zoomToFit = (graph: Size, area: Size) =>
  Math.min(area.width / graph.width, area.height / graph.height)

/** The extent of a column or a row of steps. */
interface Extent {
  left: number
  right: number
  top: number
  bottom: number
}

const union = (a: Extent, b: Extent): Extent => ({
  left: Math.min(a.left, b.left),
  right: Math.max(a.right, b.right),
  top: Math.min(a.top, b.top),
  bottom: Math.max(a.bottom, b.bottom),
})

/** Return the size of the graph with `perRow` columns in each row, and the offset by which each column moves. */
function arrange(columns: Extent[], perRow: number) {
  const offsets: Point[] = []
  let [width, y] = [0, 0]
  for (let first = 0; first < columns.length; first += perRow) {
    const row = columns.slice(first, first + perRow)
    const { left, right, top, bottom } = row.reduce(union)
    offsets.push(...row.map(() => ({ x: -left, y: y - top })))
    width = Math.max(width, right - left)
    y += bottom - top + ROW_GAP
  }
  return { width, height: y - ROW_GAP, offsets }
}

/**
 * Return the positions with the fewest rows that fit the area comfortably, or else those that need the least zooming.
 *
 * A step that has an anchor goes into the row of that position.
 */
export function wrapIntoRows(boxes: Map<string, Box>, anchors: Positions, area: Size): Positions {
  const columnOf = (id: string) => Math.round((anchors.get(id) ?? boxes.get(id)!).x)
  const extents = new Map<number, Extent>()
  for (const [id, { x, y, width, height }] of boxes) {
    const own = { left: x, right: x + width, top: y, bottom: y + height }
    extents.set(columnOf(id), union(own, extents.get(columnOf(id)) ?? own))
  }
  const keys = [...extents.keys()].sort((a, b) => a - b)
  const columns = keys.map((key) => extents.get(key)!)
  let best = arrange(columns, columns.length)
  const rowsMax = 2 * Math.sqrt(columns.length)
  for (let rows = 2; rows <= rowsMax && zoomToFit(best, area) < COMFORTABLE_ZOOM; rows++) {
    const next = arrange(columns, Math.ceil(columns.length / rows))
    if (zoomToFit(next, area) > zoomToFit(best, area)) best = next
  }
  const offsets = new Map(keys.map((key, column) => [key, best.offsets[column]]))
  return new Map(
    [...boxes].map(([id, { x, y }]) => {
      const offset = offsets.get(columnOf(id))!
      return [id, { x: x + offset.x, y: y + offset.y }]
    }),
  )
}
