/** The keys of the canvas: all that a mouse does there is done by them, too. */

import { type KeyboardEvent as ReactKeyboardEvent, useEffect, useEffectEvent, useRef } from "react"
import type { Editing } from "../editing"
import { movedBy } from "./arranging"
import { beside, choiceOf, chosen, everything, type Thing, type Way } from "./choosing"
import { focusCanvas, focusDrawn, focusFirstField } from "./focus"
import { NOTE } from "./shown"
import { isElsewhere } from "./useClipboard"
import type { Steps } from "./useSteps"

const MOVES: Record<string, [number, number]> = {
  ArrowLeft: [-20, 0],
  ArrowRight: [20, 0],
  ArrowUp: [0, -20],
  ArrowDown: [0, 20],
}

export const thingOf = (id: string): Thing =>
  id.startsWith(NOTE) ? { kind: "notes", id: id.slice(NOTE.length) } : { kind: "steps", id }

/** Gives the handler of the keys on a step; the others work anywhere on the page but in fields. */
export function useKeys({ drawing, change, setDrawing, undo, redo }: Editing, steps: Steps) {
  const onKey = useEffectEvent((event: KeyboardEvent) => {
    const target = event.target as HTMLElement
    if (event.defaultPrevented || event.altKey) return
    if (event.key === "Escape" && target.closest(".editor :is(.panel, .palette)"))
      return document.querySelector("dialog[open]") ? undefined : focusCanvas()
    if (isElsewhere(target)) return
    const key = `${event.ctrlKey || event.metaKey ? "Ctrl " : ""}${event.key.toLowerCase()}`
    const isOnCanvas = !!target.closest(".react-flow")
    if (key === "Ctrl z") event.shiftKey ? redo() : undo()
    else if (key === "Ctrl y") redo()
    else if (key === "Ctrl a") setDrawing((before) => chosen(before, everything(before)))
    else if (key === "Ctrl d") steps.duplicate()
    else if (target.closest("select")) return
    else if ((key === "delete" || key === "backspace") && !target.closest(".panel")) steps.removeSteps()
    else if (key === "+") steps.offer({})
    else if (key === "/" && !document.querySelector("[data-filter]")?.checkVisibility()) steps.offer({})
    else return
    event.preventDefault()
    if (isOnCanvas && key !== "+" && key !== "/") focusCanvas() // the step that had it may be gone
  })
  useEffect(() => {
    const listener = (event: KeyboardEvent) => onKey(event)
    addEventListener("keydown", listener)
    return () => removeEventListener("keydown", listener)
  }, [])

  const moves = useRef(0) // keys that follow each other are one step back
  return (event: ReactKeyboardEvent) => {
    const target = event.target as HTMLElement
    if (!target.matches(".react-flow__node") || event.altKey) return
    const here = thingOf(target.dataset.id!)
    const choice = choiceOf(drawing)
    const isChosen = choice[here.kind].includes(here.id)
    const hasCtrl = event.ctrlKey || event.metaKey
    const alone = ({ kind, id }: Thing) => setDrawing((before) => chosen(before, { [kind]: [id] }))
    if (event.key in MOVES && hasCtrl) {
      const [x, y] = MOVES[event.key]
      if (!isChosen) alone(here)
      change(`move ${moves.current}`, (before) => movedBy(before, { x, y }))
    } else if (event.key in MOVES) {
      moves.current++
      const next = isChosen ? beside(drawing, here, event.key as Way) : here
      if (next && event.shiftKey)
        setDrawing((before) => chosen(before, { ...choice, [next.kind]: [...choice[next.kind], next.id] }))
      else if (next) alone(next)
      if (next) focusDrawn(next.kind === "notes" ? NOTE + next.id : next.id)
    } else if ((event.key === "Enter" || event.key === " ") && !hasCtrl) {
      if (!isChosen) alone(here)
      if (event.key === "Enter") focusFirstField()
    } else if (event.key === "Escape") setDrawing((before) => chosen(before, {}))
    else return
    event.preventDefault()
  }
}
