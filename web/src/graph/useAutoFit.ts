/** The whole graph stays in view when its canvas changes its size, until somebody has moved it. */

import type { ReactFlowInstance, Viewport } from "@xyflow/react"
import { useEffect, useRef } from "react"

export const FIT_VIEW_OPTIONS = { padding: { top: 36, right: 36, bottom: 36, left: 64 }, maxZoom: 1 }
export const UNCULLED_STEPS_MAX = 3000 // steps: up to here, moving the whole drawing is quicker than choosing what is seen
export const LOW_DETAIL_ZOOM = 0.3 // below this zoom a step is a block in the colour of its state

export function useAutoFit() {
  const frame = useRef<HTMLDivElement>(null)
  const flow = useRef<ReactFlowInstance<never, never>>(undefined)
  const isMoved = useRef(false)
  useEffect(() => {
    const observer = new ResizeObserver(() => {
      if (!isMoved.current) requestAnimationFrame(() => void flow.current?.fitView(FIT_VIEW_OPTIONS))
    })
    observer.observe(frame.current!)
    return () => observer.disconnect()
  }, [])
  return {
    ref: frame,
    onInit: (instance: unknown) => void (flow.current = instance as ReactFlowInstance<never, never>),
    onMove: (_: unknown, { zoom }: Viewport) =>
      void frame.current?.toggleAttribute("data-far", zoom < LOW_DETAIL_ZOOM),
    onMoveStart: (event: MouseEvent | TouchEvent | null) => void (isMoved.current ||= !!event),
  }
}
