/** The Run buttons above the canvas, and their keyboard shortcut. */

import { Play, TextCursorInput } from "lucide-react"
import { useEffect, useRef } from "react"
import { showToast } from "../../../components/basics"
import { useEditor } from "../editorContext"
import { useRun } from "./useRunController"

/** `atOnce` starts a run as soon as the editor opens, which is used for examples. */
export function RunButtons({ atOnce }: { atOnce: boolean }) {
  const { graph, verdict } = useEditor()
  const { start, isStarting, setRunPrompt, source } = useRun()
  const isEmpty = !graph.steps.length
  const run = () =>
    isEmpty ? showToast("Add a step before you run the workflow.") : void start({ kind: "run" })
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const isRunShortcut = event.key === "Enter" && (event.ctrlKey || event.metaKey)
      if (!isRunShortcut || document.querySelector("dialog[open]")) return
      event.preventDefault()
      event.stopPropagation()
      run()
    }
    addEventListener("keydown", onKey, true) // capture, before a field inserts a line break
    return () => removeEventListener("keydown", onKey, true)
  })
  const hasRun = useRef(!!source.execution)
  useEffect(() => {
    if (!atOnce || hasRun.current) return
    hasRun.current = true
    run()
  })
  const isDisabled = isEmpty || !!verdict?.errors.length
  return (
    <span className="joined">
      <button
        onClick={run}
        disabled={isDisabled}
        aria-busy={isStarting}
        title="Run the workflow without saving it (Ctrl+Enter)"
      >
        <Play size={14} aria-hidden="true" /> Run
      </button>
      <button
        className="icon"
        aria-label="Run with other inputs"
        title="Run with other inputs"
        disabled={isDisabled}
        onClick={() => setRunPrompt({ about: "inputs", runRequest: { kind: "run" } })}
      >
        <TextCursorInput size={14} />
      </button>
    </span>
  )
}
