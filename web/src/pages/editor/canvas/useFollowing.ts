/** The canvas follows: what is new, or was chosen somewhere else than on it, comes into view at a size that can be read. */

import { getViewportForBounds, useReactFlow, type Viewport } from "@xyflow/react"
import { type RefObject, useEffect, useEffectEvent, useRef } from "react"
import { FIT } from "../../../graph/fitting"
import { around, type Box, gapBehind } from "../../../graph/layout"
import type { ShownNode } from "./shown"

export const ZOOM_MIN = 0.05
const READABLE = 0.8
const MARGIN = 28
const LOW = 320 // on a canvas below this height the buttons would cover what is at its edge

/** The least change of `view` after which `box` is seen whole on a canvas of this size. */
export function viewWith(box: Box, view: Viewport, width: number, height: number): Viewport {
  const most = Math.min((width - 2 * MARGIN) / box.width, (height - 2 * MARGIN) / box.height)
  const zoom = Math.max(ZOOM_MIN, Math.min(Math.max(view.zoom, READABLE), most))
  const along = (shift: number, begin: number, length: number, room: number) => {
    const [first, last] = [MARGIN - begin * zoom, room - MARGIN - (begin + length) * zoom]
    const isFarOff = shift < first - room || shift > last + room
    return zoom !== view.zoom || isFarOff ? (first + last) / 2 : Math.min(Math.max(shift, first), last)
  }
  return { x: along(view.x, box.x, box.width, width), y: along(view.y, box.y, box.height, height), zoom }
}

/** With the names of its ports. */
const boxOf = (node: ShownNode): Box => ({
  ...node.position,
  width: node.width! + (node.type === "step" ? gapBehind(node.data.ports) - 40 : 0),
  height: node.height!,
})

/** `fits`: another number whenever all is to be shown. Gives what is called when somebody chooses on the canvas itself. */
export function useFollowing(frame: RefObject<HTMLElement | null>, nodes: ShownNode[], fits: number) {
  const { getViewport, setViewport, viewportInitialized } = useReactFlow()
  const known = useRef({ ids: new Set<string>(), chosen: "", fits: -1 })
  const isByHand = useRef(false)
  const show = (shown: ShownNode[], duration: number) => {
    const { clientWidth, clientHeight } = frame.current!
    if (!shown.length || !clientHeight) return
    const box = around(shown.map(boxOf))
    const view = viewWith(box, getViewport(), clientWidth, clientHeight)
    if (clientHeight < LOW) view.y = clientHeight / 2 - (box.y + box.height / 2) * view.zoom
    const isCalm = matchMedia("(prefers-reduced-motion: reduce)").matches
    void setViewport(view, { duration: isCalm ? 0 : duration, interpolate: "linear" })
  }
  const fit = () => {
    const { clientWidth, clientHeight } = frame.current!
    const all = around(nodes.map(boxOf))
    const view = getViewportForBounds(all, clientWidth, clientHeight, ZOOM_MIN, FIT.maxZoom, `${MARGIN}px`)
    void setViewport(view)
  }
  useEffect(() => {
    if (!viewportInitialized) return
    const before = known.current
    const chosen = nodes.filter(({ selected }) => selected)
    const added = nodes.filter(({ id }) => !before.ids.has(id))
    known.current = {
      ids: new Set(nodes.map(({ id }) => id)),
      chosen: chosen.map(({ id }) => id).join("\n"),
      fits,
    }
    const wasByHand = isByHand.current
    isByHand.current = false
    const isAnother = added.length === nodes.length && added.some(({ selected }) => !selected)
    if (nodes.length && (fits !== before.fits || isAnother)) fit()
    else if (known.current.chosen === before.chosen || wasByHand) return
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
