/** The whole graph stays in view when its canvas changes its size, until somebody has moved it. */

import type { ReactFlowInstance, Viewport } from "@xyflow/react"
import { useEffect, useRef } from "react"

export const FIT = { padding: { top: 36, right: 36, bottom: 36, left: 64 }, maxZoom: 1 }
export const ALL_DRAWN_MAX = 3000 // steps: up to here, moving the whole drawing is quicker than choosing what is seen
export const FAR = 0.3 // below this zoom a step is a block in the colour of its state

export function useFitting() {
  const frame = useRef<HTMLDivElement>(null)
  const flow = useRef<ReactFlowInstance<never, never>>(undefined)
  const isMoved = useRef(false)
  useEffect(() => {
    const observer = new ResizeObserver(() => {
      if (!isMoved.current) requestAnimationFrame(() => void flow.current?.fitView(FIT))
    })
    observer.observe(frame.current!)
    return () => observer.disconnect()
  }, [])
  return {
    ref: frame,
    onInit: (instance: unknown) => void (flow.current = instance as ReactFlowInstance<never, never>),
    onMove: (_: unknown, { zoom }: Viewport) => void frame.current?.toggleAttribute("data-far", zoom < FAR),
    onMoveStart: (event: MouseEvent | TouchEvent | null) => void (isMoved.current ||= !!event),
  }
}
