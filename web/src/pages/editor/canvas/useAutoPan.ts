/** Brings items into view at a readable zoom when they are added, or selected from outside the canvas. */

import { getViewportForBounds, useReactFlow, type Viewport } from "@xyflow/react"
import { type RefObject, useEffect, useEffectEvent, useRef } from "react"
import { FIT_VIEW_OPTIONS } from "../../../graph/useAutoFit"
import { boundingBox, type Box, gapAfter } from "../../../graph/layout"
import type { FlowNode } from "./flowElements"

export const ZOOM_MIN = 0.05
const READABLE_ZOOM = 0.8
const MARGIN = 28
const SHORT_CANVAS_HEIGHT = 320 // on a shorter canvas, the buttons would cover items near the edge

/** Return the viewport closest to `view` that shows the whole box on a canvas of the given size. */
export function viewportShowing(box: Box, view: Viewport, width: number, height: number): Viewport {
  const zoomMax = Math.min((width - 2 * MARGIN) / box.width, (height - 2 * MARGIN) / box.height)
  const zoom = Math.max(ZOOM_MIN, Math.min(Math.max(view.zoom, READABLE_ZOOM), zoomMax))
  const offsetFor = (shift: number, start: number, length: number, available: number) => {
    const [first, last] = [MARGIN - start * zoom, available - MARGIN - (start + length) * zoom]
    const isFarOff = shift < first - available || shift > last + available
    return zoom !== view.zoom || isFarOff ? (first + last) / 2 : Math.min(Math.max(shift, first), last)
  }
  return {
    x: offsetFor(view.x, box.x, box.width, width),
    y: offsetFor(view.y, box.y, box.height, height),
    zoom,
  }
}

/** Return the bounding box of a node, including its port names. */
const boxOf = (node: FlowNode): Box => ({
  ...node.position,
  width: node.width! + (node.type === "step" ? gapAfter(node.data.ports) - 40 : 0),
  height: node.height!,
})

/**
 * Pan to the selection, and fit the whole graph whenever the `fits` counter changes.
 *
 * Set the returned ref to true when the user selects on the canvas itself, to skip the pan.
 */
export function useAutoPan(frame: RefObject<HTMLElement | null>, nodes: FlowNode[], fits: number) {
  const { getViewport, setViewport, viewportInitialized } = useReactFlow()
  const previous = useRef({ ids: new Set<string>(), chosen: "", fits: -1 })
  const isByHand = useRef(false)
  const show = (shown: FlowNode[], duration: number) => {
    const { clientWidth, clientHeight } = frame.current!
    if (!shown.length || !clientHeight) return
    const box = boundingBox(shown.map(boxOf))
    const view = viewportShowing(box, getViewport(), clientWidth, clientHeight)
    if (clientHeight < SHORT_CANVAS_HEIGHT) view.y = clientHeight / 2 - (box.y + box.height / 2) * view.zoom
    const prefersReducedMotion = matchMedia("(prefers-reduced-motion: reduce)").matches
    void setViewport(view, { duration: prefersReducedMotion ? 0 : duration, interpolate: "linear" })
  }
  const fit = () => {
    const { clientWidth, clientHeight } = frame.current!
    const all = boundingBox(nodes.map(boxOf))
    const view = getViewportForBounds(
      all,
      clientWidth,
      clientHeight,
      ZOOM_MIN,
      FIT_VIEW_OPTIONS.maxZoom,
      `${MARGIN}px`,
    )
    void setViewport(view)
  }
  useEffect(() => {
    if (!viewportInitialized) return
    const before = previous.current
    const chosen = nodes.filter(({ selected }) => selected)
    const added = nodes.filter(({ id }) => !before.ids.has(id))
    previous.current = {
      ids: new Set(nodes.map(({ id }) => id)),
      chosen: chosen.map(({ id }) => id).join("\n"),
      fits,
    }
    const wasByHand = isByHand.current
    isByHand.current = false
    const isNewWorkflow = added.length === nodes.length && added.some(({ selected }) => !selected)
    if (nodes.length && (fits !== before.fits || isNewWorkflow)) fit()
    else if (previous.current.chosen === before.chosen || wasByHand) return
    else if (chosen.length === 1 || chosen.every(({ id }) => !before.ids.has(id))) show(chosen, 160)
  }, [nodes, fits, viewportInitialized])

  // On a phone, the panel and the keyboard shrink the canvas.
  const onResize = useEffectEvent(() => {
    const chosen = nodes.filter(({ selected }) => selected)
    if (chosen.length === 1 && viewportInitialized && innerWidth <= 760) show(chosen, 0)
  })
  useEffect(() => {
    const observer = new ResizeObserver(() => onResize())
    observer.observe(frame.current!)
    return () => observer.disconnect()
  }, [])
  return isByHand
}
