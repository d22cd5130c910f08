/** Fits the whole graph into view whenever the canvas is resized, until the user pans or zooms. */

import { getViewportForBounds, type ReactFlowInstance, type Viewport } from "@xyflow/react"
import { useEffect, useEffectEvent, useRef, useState } from "react"
import { EDITOR_AREA } from "./wrapping"

const PADDING = { top: 52, right: 36, bottom: 36, left: 64 }
export const FIT_VIEW_OPTIONS = { padding: PADDING, maxZoom: 1 }
export const ZOOM_MIN = 0.05
export const UNCULLED_STEPS_MAX = 3000 // up to this size, panning the whole graph is faster than culling
export const LOW_DETAIL_ZOOM = 0.3 // below this zoom, a step is a plain block in its status colour

/** Set the attributes by which the styles of a canvas enlarge or hide the text of its steps. */
export function showDetail(frame: HTMLElement | null, zoom: number) {
  frame?.toggleAttribute("data-far", zoom < LOW_DETAIL_ZOOM)
  frame?.toggleAttribute("data-large-text", zoom < 0.85)
  frame?.toggleAttribute("data-largest-text", zoom < 0.7)
}

/**
 * Return the props for React Flow, and the area that the graph should be laid out for.
 *
 * The area does not change while `isInUse`, so that opening the panel of a step does not rearrange the graph.
 */
export function useAutoFit(isInUse: boolean, hasButtons: boolean) {
  const [area, setArea] = useState<typeof EDITOR_AREA>()
  const margins = { ...PADDING, top: hasButtons ? PADDING.top : 20, bottom: 20 }
  const frame = useRef<HTMLDivElement>(null)
  const flow = useRef<ReactFlowInstance<never, never>>(undefined)
  const isMoved = useRef(false)
  const fit = () => {
    // `fitView` would wait until React Flow has measured every node, and it does not measure a replaced one again.
    requestAnimationFrame(() => {
      const nodes = flow.current?.getNodes()
      if (isMoved.current || !frame.current || !nodes?.length) return
      const { clientWidth: width, clientHeight: height } = frame.current
      const { top, right, bottom, left } = margins
      const padding = {
        top: `${top}px`,
        right: `${right}px`,
        bottom: `${bottom}px`,
        left: `${left}px`,
      } as const
      const { maxZoom } = FIT_VIEW_OPTIONS
      const bounds = flow.current!.getNodesBounds(nodes)
      void flow.current!.setViewport(getViewportForBounds(bounds, width, height, ZOOM_MIN, maxZoom, padding))
    })
  }
  const onResize = useEffectEvent(() => {
    const width = frame.current!.clientWidth - margins.left - margins.right
    const height = frame.current!.clientHeight - margins.top - margins.bottom
    const isSame = width === area?.width && height === area.height
    if (width > 0 && height > 0 && !isSame && !(area && (isInUse || isMoved.current)))
      setArea({ width, height })
    fit()
  })
  useEffect(() => {
    const observer = new ResizeObserver(() => frame.current && onResize())
    observer.observe(frame.current!)
    return () => observer.disconnect()
  }, [])
  const props = {
    ref: frame,
    onInit: (instance: unknown) => {
      flow.current = instance as ReactFlowInstance<never, never>
      fit() // The content or the size may have changed since the first render.
    },
    onMove: (_: unknown, { zoom }: Viewport) => showDetail(frame.current, zoom),
    onMoveStart: (event: MouseEvent | TouchEvent | null) => void (isMoved.current ||= !!event),
  }
  return { props, fit, area: area ?? EDITOR_AREA }
}
