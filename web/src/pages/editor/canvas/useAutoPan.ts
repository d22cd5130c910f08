/** Pans and zooms the canvas when items are added or selected, or when it is resized, so that no item is lost from view. */

import { getViewportForBounds, useReactFlow, type Viewport } from "@xyflow/react"
import { type RefObject, useEffect, useEffectEvent, useLayoutEffect, useRef } from "react"
import { FIT_VIEW_OPTIONS, LOW_DETAIL_ZOOM } from "../../../graph/useAutoFit"
import { boundingBox, type Box, labelsWidthOf } from "../../../graph/layout"
import { isShallowEqual } from "../../../graph/StepNode"
import type { FlowNode } from "./flowElements"

export const ZOOM_MIN = 0.05
const READABLE_ZOOM = 0.8
const MARGIN = 28
const TOP_MARGIN = 56 // leaves space for the buttons
const SHORT_CANVAS_HEIGHT = 160 // a shorter canvas has no buttons, and shows only the selection
const OVERVIEW_ITEMS_MIN = 60 // with this many items in view, a new one would be too small to find

/** Return the viewport closest to `view` that shows the whole box on a canvas of the given size. */
export function viewportShowing(
  box: Box,
  view: Viewport,
  width: number,
  height: number,
  preferredZoom: number,
): Viewport {
  const top = height < SHORT_CANVAS_HEIGHT ? MARGIN : TOP_MARGIN
  const zoomMax = Math.min((width - 2 * MARGIN) / box.width, (height - top - MARGIN) / box.height)
  const zoom = Math.max(ZOOM_MIN, Math.min(preferredZoom, zoomMax))
  const offsetFor = (shift: number, start: number, length: number, available: number, margin: number) => {
    const [first, last] = [margin - start * zoom, available - MARGIN - (start + length) * zoom]
    const isFarOff = shift < first - available || shift > last + available
    return zoom !== view.zoom || isFarOff ? (first + last) / 2 : Math.min(Math.max(shift, first), last)
  }
  return {
    x: offsetFor(view.x, box.x, box.width, width, MARGIN),
    y: offsetFor(view.y, box.y, box.height, height, top),
    zoom,
  }
}

/** Return the bounding box of a node, including its port labels. */
const boxOf = (node: FlowNode): Box => ({
  ...node.position,
  width: node.width! + (node.type === "step" ? labelsWidthOf(node.data.ports) : 0),
  height: node.height!,
})

function isInView(node: FlowNode, { x, y, zoom }: Viewport, size: { width: number; height: number }) {
  const box = boxOf(node)
  const [left, top] = [x + box.x * zoom, y + box.y * zoom]
  return (
    left >= 0 && top >= 0 && left + box.width * zoom <= size.width && top + box.height * zoom <= size.height
  )
}

/**
 * Show new and newly selected items, and fit the whole graph whenever the `fits` counter changes.
 *
 * Set the returned ref to true when the user selects on the canvas itself, to skip the pan.
 */
export function useAutoPan(frame: RefObject<HTMLElement | null>, nodes: FlowNode[], fits: number) {
  const { getViewport, setViewport, viewportInitialized } = useReactFlow()
  const previous = useRef({ nodes: [] as FlowNode[], fits: -1, size: { width: 0, height: 0 } })
  /** The last automatic zoom, and the zoom to return to when there is space again. */
  const automatic = useRef({ zoom: 1, preferredZoom: 1 })
  const isByHand = useRef(false)

  const update = useEffectEvent(() => {
    const size = { width: frame.current!.clientWidth, height: frame.current!.clientHeight }
    if (!viewportInitialized || !size.width || !size.height) return
    const [before, view, wasByHand] = [previous.current, getViewport(), isByHand.current]
    // Selecting by dragging opens or closes the panel. The canvas must not move under the pointer meanwhile.
    const isResized =
      !isShallowEqual(size, before.size) && !frame.current!.querySelector(".react-flow__pane:active")
    previous.current = { nodes, fits, size }
    if (nodes !== before.nodes) isByHand.current = false
    if (!nodes.length) return

    const zoom = view.zoom === automatic.current.zoom ? automatic.current.preferredZoom : view.zoom
    const apply = (next: Viewport, preferredZoom: number) => {
      automatic.current = { zoom: next.zoom, preferredZoom }
      void setViewport(next)
    }
    const show = (shown: FlowNode[], preferredZoom: number) =>
      apply(
        viewportShowing(boundingBox(shown.map(boxOf)), view, size.width, size.height, preferredZoom),
        preferredZoom,
      )

    const earlier = new Map(before.nodes.map((node) => [node.id, node]))
    const added = nodes.filter(({ id }) => !earlier.has(id))
    const isNewWorkflow = added.some(({ selected }) => !selected) && nodes.every(({ id }) => !earlier.has(id))
    const hasNewTrigger = added.some(({ type }) => type === "trigger") // triggers load after the steps
    if (fits !== before.fits || isNewWorkflow || hasNewTrigger) {
      const { maxZoom } = FIT_VIEW_OPTIONS
      const padding = { x: `${MARGIN}px`, top: `${TOP_MARGIN}px`, bottom: `${MARGIN}px` } as const
      const all = boundingBox(nodes.map(boxOf))
      return apply(getViewportForBounds(all, size.width, size.height, ZOOM_MIN, maxZoom, padding), maxZoom)
    }

    const chosen = nodes.filter(({ selected }) => selected)
    const isAddition = chosen.length > 0 && chosen.every(({ id }) => !earlier.has(id))
    const isNewSelection = chosen.length === 1 && !earlier.get(chosen[0].id)?.selected && !wasByHand
    if (!isAddition && !isNewSelection && !isResized) return
    const visible = nodes.filter(({ id }) => earlier.has(id) && isInView(earlier.get(id)!, view, before.size))
    const focused = isAddition || chosen.length === 1 ? chosen : []
    const isOverview = visible.length >= OVERVIEW_ITEMS_MIN && view.zoom < LOW_DETAIL_ZOOM
    if (
      focused.length &&
      (size.height < SHORT_CANVAS_HEIGHT || (isOverview && (isAddition || isNewSelection)))
    )
      return show(focused, Math.max(zoom, READABLE_ZOOM))
    if (isAddition) show([...visible, ...chosen], zoom)
    else if (isNewSelection && !visible.includes(chosen[0])) show(chosen, zoom)
    else if (isResized && visible.length) show(visible, zoom)
  })
  useLayoutEffect(() => update(), [nodes, fits, viewportInitialized])
  useEffect(() => {
    const observer = new ResizeObserver(() => update())
    observer.observe(frame.current!)
    return () => observer.disconnect()
  }, [])
  return isByHand
}
