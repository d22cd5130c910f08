/** A small dialog anchored to a point, or a sheet on a phone. Escape or a click outside closes it. */

import { type ReactNode, useLayoutEffect, useRef } from "react"
import { createPortal } from "react-dom"
import type { Point } from "../../../graph/layout"

interface PopoverProps {
  label: string
  /** The anchor, in window coordinates. */
  at: Point
  onClose: () => void
  children: ReactNode
}

const WINDOW_MARGIN = 8

export const pointBelow = (element: Element): Point => {
  const { left, bottom } = element.getBoundingClientRect()
  return { x: left, y: bottom + 4 }
}

export function Popover({ label, at, onClose, children }: PopoverProps) {
  const dialog = useRef<HTMLDialogElement>(null)
  const isPressOutside = useRef(false)
  useLayoutEffect(() => {
    const element = dialog.current!
    const previousFocus = document.activeElement as HTMLElement | null
    element.showModal()
    const place = () => {
      const clamp = (preferred: number, available: number) =>
        `${Math.max(WINDOW_MARGIN, Math.min(preferred, available - WINDOW_MARGIN))}px`
      element.style.setProperty("--x", clamp(at.x, innerWidth - element.offsetWidth))
      element.style.setProperty("--y", clamp(at.y, innerHeight - element.offsetHeight))
    }
    place()
    const observer = new ResizeObserver(place)
    observer.observe(element)
    return () => {
      observer.disconnect()
      element.close()
      previousFocus?.focus({ preventScroll: true })
    }
  }, [])
  return createPortal(
    <dialog
      ref={dialog}
      className="popover"
      aria-label={label}
      onCancel={(event) => {
        event.preventDefault()
        onClose()
      }}
      onPointerDown={({ target }) => void (isPressOutside.current = target === dialog.current)}
      onClick={({ target }) => isPressOutside.current && target === dialog.current && onClose()}
    >
      {children}
    </dialog>,
    document.body,
  )
}
