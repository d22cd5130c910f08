/** The canvas follows: what is new, or was chosen somewhere else than on it, comes into view at a size that can be read. */

import { getViewportForBounds, useReactFlow, type Viewport } from "@xyflow/react"
import { type RefObject, useEffect, useEffectEvent, useRef } from "react"
import { FIT_VIEW_OPTIONS } from "../../../graph/useAutoFit"
import { boundingBox, type Box, gapAfter } from "../../../graph/layout"
import type { FlowNode } from "./flowElements"

export const ZOOM_MIN = 0.05
const READABLE_ZOOM = 0.8
const MARGIN = 28
const SHORT_CANVAS_HEIGHT = 320 // on a canvas below this height the buttons would cover what is at its edge

/** The least change of `view` after which `box` is seen whole on a canvas of this size. */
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

/** With the names of its ports. */
const boxOf = (node: FlowNode): Box => ({
  ...node.position,
  width: node.width! + (node.type === "step" ? gapAfter(node.data.ports) - 40 : 0),
  height: node.height!,
})

/** `fits`: another number whenever all is to be shown. Gives what is called when somebody chooses on the canvas itself. */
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

  // On a phone the panel and the keyboard take room from the canvas.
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
