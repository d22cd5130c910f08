/** A small dialog at the place that it is about; on a phone a sheet. Escape, or a click beside it, closes it. */

import { type ReactNode, useLayoutEffect, useRef } from "react"
import { createPortal } from "react-dom"
import type { Point } from "../../../graph/layout"

interface PopoverProps {
  label: string
  /** In the window. */
  at: Point
  onClose: () => void
  children: ReactNode
}

const EDGE = 8

export const below = (element: Element): Point => {
  const { left, bottom } = element.getBoundingClientRect()
  return { x: left, y: bottom + 4 }
}

export function Popover({ label, at, onClose, children }: PopoverProps) {
  const dialog = useRef<HTMLDialogElement>(null)
  const isBeside = useRef(false)
  useLayoutEffect(() => {
    const own = dialog.current!
    const before = document.activeElement as HTMLElement | null
    own.showModal()
    const place = () => {
      const within = (wanted: number, room: number) => `${Math.max(EDGE, Math.min(wanted, room - EDGE))}px`
      own.style.setProperty("--x", within(at.x, innerWidth - own.offsetWidth))
      own.style.setProperty("--y", within(at.y, innerHeight - own.offsetHeight))
    }
    place()
    const observer = new ResizeObserver(place)
    observer.observe(own)
    return () => {
      observer.disconnect()
      own.close()
      before?.focus({ preventScroll: true })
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
      onPointerDown={({ target }) => void (isBeside.current = target === dialog.current)}
      onClick={({ target }) => isBeside.current && target === dialog.current && onClose()}
    >
      {children}
    </dialog>,
    document.body,
  )
}
