/** Keyboard shortcuts for the canvas. Every mouse action has a keyboard equivalent. */

import { type KeyboardEvent as ReactKeyboardEvent, useEffect, useEffectEvent, useRef } from "react"
import type { EditorState } from "../editorContext"
import { moveSelectionBy } from "./arrangement"
import {
  adjacentItem,
  selectionOf,
  withSelection,
  fullSelection,
  type CanvasItem,
  type ArrowKey,
} from "./selection"
import { focusCanvas, focusCanvasItem, focusFirstField } from "./focus"
import { NOTE_ID_PREFIX } from "./flowElements"
import { isInFieldOrDialog } from "./useClipboard"
import type { CanvasActions } from "./useCanvasActions"

const ARROW_OFFSETS: Record<string, [number, number]> = {
  ArrowLeft: [-20, 0],
  ArrowRight: [20, 0],
  ArrowUp: [0, -20],
  ArrowDown: [0, 20],
}

export const itemFromNodeId = (id: string): CanvasItem =>
  id.startsWith(NOTE_ID_PREFIX)
    ? { kind: "notes", id: id.slice(NOTE_ID_PREFIX.length) }
    : { kind: "steps", id }

/** Register the page-wide shortcuts, which do not apply in fields. Return the key handler for a focused step. */
export function useCanvasShortcuts(
  { graph, change, setGraph, undo, redo }: EditorState,
  steps: CanvasActions,
) {
  const onKey = useEffectEvent((event: KeyboardEvent) => {
    const target = event.target as HTMLElement
    if (event.defaultPrevented || event.altKey) return
    if (event.key === "Escape" && target.closest(".editor :is(.panel, .palette)"))
      return document.querySelector("dialog[open]") ? undefined : focusCanvas()
    if (isInFieldOrDialog(target)) return
    const key = `${event.ctrlKey || event.metaKey ? "Ctrl " : ""}${event.key.toLowerCase()}`
    const isOnCanvas = !!target.closest(".react-flow")
    if (key === "Ctrl z") event.shiftKey ? redo() : undo()
    else if (key === "Ctrl y") redo()
    else if (key === "Ctrl a") setGraph((before) => withSelection(before, fullSelection(before)))
    else if (key === "Ctrl d") steps.duplicate()
    else if (target.closest("select")) return
    else if ((key === "delete" || key === "backspace") && !target.closest(".panel")) steps.removeSteps()
    else if (key === "+") steps.offer({})
    else if (key === "/" && !document.querySelector("[data-filter]")?.checkVisibility()) steps.offer({})
    else return
    event.preventDefault()
    if (isOnCanvas && key !== "+" && key !== "/") focusCanvas() // the focused step may have been removed
  })
  useEffect(() => {
    const listener = (event: KeyboardEvent) => onKey(event)
    addEventListener("keydown", listener)
    return () => removeEventListener("keydown", listener)
  }, [])

  const moves = useRef(0) // consecutive moves form one undo step
  return (event: ReactKeyboardEvent) => {
    const target = event.target as HTMLElement
    if (!target.matches(".react-flow__node") || event.altKey) return
    const focused = itemFromNodeId(target.dataset.id!)
    const selection = selectionOf(graph)
    const isSelected = selection[focused.kind].includes(focused.id)
    const hasCtrl = event.ctrlKey || event.metaKey
    const selectOnly = ({ kind, id }: CanvasItem) =>
      setGraph((before) => withSelection(before, { [kind]: [id] }))
    if (event.key in ARROW_OFFSETS && hasCtrl) {
      const [x, y] = ARROW_OFFSETS[event.key]
      if (!isSelected) selectOnly(focused)
      change(`move ${moves.current}`, (before) => moveSelectionBy(before, { x, y }))
    } else if (event.key in ARROW_OFFSETS) {
      moves.current++
      const next = isSelected ? adjacentItem(graph, focused, event.key as ArrowKey) : focused
      if (next && event.shiftKey)
        setGraph((before) =>
          withSelection(before, { ...selection, [next.kind]: [...selection[next.kind], next.id] }),
        )
      else if (next) selectOnly(next)
      if (next) focusCanvasItem(next.kind === "notes" ? NOTE_ID_PREFIX + next.id : next.id)
    } else if ((event.key === "Enter" || event.key === " ") && !hasCtrl) {
      if (!isSelected) selectOnly(focused)
      if (event.key === "Enter") focusFirstField()
    } else if (event.key === "Escape") setGraph((before) => withSelection(before, {}))
    else return
    event.preventDefault()
  }
}
