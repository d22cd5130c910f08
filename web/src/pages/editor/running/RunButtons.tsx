/** *Run*, above the canvas, and its key. */

import { Play, TextCursorInput } from "lucide-react"
import { useEffect, useRef } from "react"
import { say } from "../../../parts/basics"
import { useEditing } from "../editing"
import { useRun } from "./useRunning"

/** `atOnce`: an example, which runs when it is opened. */
export function RunButtons({ atOnce }: { atOnce: boolean }) {
  const { drawing, verdict } = useEditing()
  const { start, isStarting, setAsking, source } = useRun()
  const isEmpty = !drawing.steps.length
  const run = () => (isEmpty ? say("There is no step to run yet.") : void start({ kind: "run" }))
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const isOurs = event.key === "Enter" && (event.ctrlKey || event.metaKey)
      if (!isOurs || document.querySelector("dialog[open]")) return
      event.preventDefault()
      event.stopPropagation()
      run()
    }
    addEventListener("keydown", onKey, true) // before a field takes it for a new line
    return () => removeEventListener("keydown", onKey, true)
  })
  const hasRun = useRef(!!source.execution)
  useEffect(() => {
    if (!atOnce || hasRun.current) return
    hasRun.current = true
    run()
  })
  const isOff = isEmpty || !!verdict?.faults.length
  return (
    <span className="run-buttons">
      <button
        onClick={run}
        disabled={isOff}
        aria-busy={isStarting}
        title="Run the drawing as it is (Ctrl Enter)"
      >
        <Play size={14} aria-hidden="true" /> Run
      </button>
      <button
        className="icon"
        aria-label="Run with other inputs"
        title="Run with other inputs"
        disabled={isOff}
        onClick={() => setAsking({ about: "inputs", wish: { kind: "run" } })}
      >
        <TextCursorInput size={14} />
      </button>
    </span>
  )
}
