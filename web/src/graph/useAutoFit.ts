/** Fits the whole graph into view whenever the canvas is resized, until the user pans or zooms. */

import type { ReactFlowInstance, Viewport } from "@xyflow/react"
import { useEffect, useRef } from "react"

export const FIT_VIEW_OPTIONS = { padding: { top: 52, right: 36, bottom: 36, left: 64 }, maxZoom: 1 }
export const UNCULLED_STEPS_MAX = 3000 // up to this size, panning the whole graph is faster than culling
export const LOW_DETAIL_ZOOM = 0.3 // below this zoom, a step is a plain block in its status colour

/** The graph is also fitted again when `contentKey` changes. */
export function useAutoFit(contentKey: number) {
  const frame = useRef<HTMLDivElement>(null)
  const flow = useRef<ReactFlowInstance<never, never>>(undefined)
  const isMoved = useRef(false)
  useEffect(() => {
    const observer = new ResizeObserver(() => {
      if (!isMoved.current) requestAnimationFrame(() => void flow.current?.fitView(FIT_VIEW_OPTIONS))
    })
    observer.observe(frame.current!)
    return () => observer.disconnect()
  }, [contentKey]) // a new observer reports the current size
  return {
    ref: frame,
    onInit: (instance: unknown) => void (flow.current = instance as ReactFlowInstance<never, never>),
    onMove: (_: unknown, { zoom }: Viewport) =>
      void frame.current?.toggleAttribute("data-far", zoom < LOW_DETAIL_ZOOM),
    onMoveStart: (event: MouseEvent | TouchEvent | null) => void (isMoved.current ||= !!event),
  }
}
