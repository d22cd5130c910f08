/** Fits the whole graph into view whenever the canvas is resized, until the user pans or zooms. */

import { getViewportForBounds, type ReactFlowInstance, type Viewport } from "@xyflow/react"
import { useEffect, useRef } from "react"

export const FIT_VIEW_OPTIONS = { padding: { top: 52, right: 36, bottom: 36, left: 64 }, maxZoom: 1 }
export const ZOOM_MIN = 0.05
export const UNCULLED_STEPS_MAX = 3000 // up to this size, panning the whole graph is faster than culling
export const LOW_DETAIL_ZOOM = 0.3 // below this zoom, a step is a plain block in its status colour

/** The graph is also fitted again when `contentKey` changes. */
export function useAutoFit(contentKey: number | string) {
  const frame = useRef<HTMLDivElement>(null)
  const flow = useRef<ReactFlowInstance<never, never>>(undefined)
  const isMoved = useRef(false)
  const fit = () => {
    // `fitView` would wait until React Flow has measured every node, and it does not measure a replaced one again.
    requestAnimationFrame(() => {
      const nodes = flow.current?.getNodes()
      if (isMoved.current || !frame.current || !nodes?.length) return
      const { clientWidth: width, clientHeight: height } = frame.current
      const { maxZoom, padding } = FIT_VIEW_OPTIONS
      const bounds = flow.current!.getNodesBounds(nodes)
      void flow.current!.setViewport(getViewportForBounds(bounds, width, height, ZOOM_MIN, maxZoom, padding))
    })
  }
  useEffect(() => {
    const observer = new ResizeObserver(fit)
    observer.observe(frame.current!)
    return () => observer.disconnect()
  }, [contentKey]) // a new observer reports the current size
  return {
    ref: frame,
    onInit: (instance: unknown) => {
      flow.current = instance as ReactFlowInstance<never, never>
      fit() // The content or the size may have changed since the first render.
    },
    onMove: (_: unknown, { zoom }: Viewport) =>
      void frame.current?.toggleAttribute("data-far", zoom < LOW_DETAIL_ZOOM),
    onMoveStart: (event: MouseEvent | TouchEvent | null) => void (isMoved.current ||= !!event),
  }
}
