/**
 * Decides when the step view is open.
 *
 * Clicking a step, pressing Enter on it, or adding one opens the view. Dragging a step or moving the selection with the
 * arrow keys does not, so that the view never covers a gesture.
 */

import { type KeyboardEvent, type MouseEvent, useCallback, useState } from "react"
import { focusFirstField } from "./canvas/focus"
import { selectionOf } from "./canvas/selection"
import type { EditorGraph } from "./editorGraph"

const STEP_SELECTOR = ".react-flow__node-step"

/** Discard the rest of a double click. The view has just opened, so something else is now under the pointer. */
function ignoreSecondClick() {
  const listening = new AbortController()
  const onMouse = (event: globalThis.MouseEvent) => {
    if (event.detail < 2) return listening.abort()
    event.preventDefault()
    event.stopPropagation()
    if (event.type === "click") focusFirstField()
  }
  for (const type of ["mousedown", "click"] as const)
    addEventListener(type, onMouse, { capture: true, signal: listening.signal })
}

export function useStepView(graph: EditorGraph) {
  const { steps, notes } = selectionOf(graph)
  const selected = steps.length === 1 && !notes.length ? steps[0] : undefined
  const [isOpen, setOpen] = useState(false)
  const [stepCount, setStepCount] = useState(graph.steps.length)
  if (graph.steps.length !== stepCount) {
    setStepCount(graph.steps.length)
    if (graph.steps.length > stepCount) setOpen(true)
  } else if (isOpen && selected === undefined) setOpen(false)
  const step = isOpen ? graph.steps.find(({ id }) => id === selected) : undefined

  return {
    step,
    open: useCallback(() => setOpen(true), []),
    close: useCallback(() => setOpen(false), []),
    /** Event handlers for an ancestor of the canvas. */
    canvasHandlers: {
      onClick: ({ target, ctrlKey, metaKey, shiftKey }: MouseEvent) => {
        const clicked = (target as Element).closest(`${STEP_SELECTOR}, button, .react-flow__handle`)
        if (step || ctrlKey || metaKey || shiftKey || !clicked?.matches(STEP_SELECTOR)) return
        setOpen(true)
        ignoreSecondClick()
      },
      onKeyDown: ({ key, target }: KeyboardEvent) => {
        if ((key === "Enter" || key === " ") && (target as Element).matches(STEP_SELECTOR)) setOpen(true)
      },
    },
  }
}
