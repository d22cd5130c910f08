/** The buttons above the canvas, and their keys. */

import { useReactFlow } from "@xyflow/react"
import { ClipboardPaste, Copy, Download, FolderOpen, LayoutGrid, Redo2, Scissors, Undo2 } from "lucide-react"
import { useEffect, useRef } from "react"
import { FIT } from "../../../graph/fitting"
import { layered } from "../../../graph/layout"
import { KINDS } from "../../../parts/opening"
import { placed } from "../drawing"
import { useEditing } from "../editing"
import { partOf } from "./pasting"
import { isElsewhere, useClipboard } from "./useClipboard"
import type { Steps } from "./useSteps"

export function Tools({ steps: { removeSteps, paste, open } }: { steps: Steps }) {
  const { story, drawing, definition, change, setDrawing, undo, redo } = useEditing()
  const workflow = story.base
  const { fitView } = useReactFlow()
  const file = useRef<HTMLInputElement>(null)
  const chosenSteps = drawing.steps.filter(({ selected }) => selected)
  const [chosen] = chosenSteps
  const { copyBy, pasteBy } = useClipboard({
    taken: () => chosen && { text: JSON.stringify(partOf(drawing), null, 2), steps: chosenSteps.length },
    remove: removeSteps,
    paste: (text) => void paste(text),
  })
  const download = () => {
    const link = document.createElement("a")
    link.href = URL.createObjectURL(
      new Blob([JSON.stringify(definition, null, 2)], { type: "application/json" }),
    )
    link.download = `${`${workflow?.id ?? definition.name ?? "workflow"}`.replace(/[^a-z0-9]+/gi, "_").toLowerCase()}_workflow.json`
    link.click()
    URL.revokeObjectURL(link.href)
  }
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (!(event.ctrlKey || event.metaKey) || isElsewhere(event.target)) return
      const key = event.key.toLowerCase()
      if (key === "z") event.shiftKey ? redo() : undo()
      else if (key === "a")
        setDrawing((before) => ({
          ...before,
          steps: before.steps.map((step) => ({ ...step, selected: true })),
        }))
      else if (key === "y") redo()
      else return
      event.preventDefault()
    }
    addEventListener("keydown", onKey)
    return () => removeEventListener("keydown", onKey)
  })

  return (
    <>
      <button className="icon quiet" aria-label="Undo" title="Undo (Ctrl Z)" onClick={undo}>
        <Undo2 size={15} />
      </button>
      <button className="icon quiet" aria-label="Redo" title="Redo (Ctrl Y)" onClick={redo}>
        <Redo2 size={15} />
      </button>
      <button
        className="icon quiet"
        aria-label="Copy steps"
        title="Copy the chosen steps (Ctrl C)"
        disabled={!chosen}
        onClick={({ currentTarget }) => void copyBy(currentTarget)}
      >
        <Copy size={15} />
      </button>
      <button
        className="icon quiet"
        aria-label="Cut steps"
        title="Cut the chosen steps (Ctrl X)"
        disabled={!chosen}
        onClick={({ currentTarget }) => void copyBy(currentTarget, true)}
      >
        <Scissors size={15} />
      </button>
      <button
        className="icon quiet"
        aria-label="Paste steps"
        title="Paste steps, or the text of a workflow (Ctrl V)"
        onClick={() => void pasteBy()}
      >
        <ClipboardPaste size={15} />
      </button>
      <button
        className="icon quiet"
        aria-label="Tidy up"
        title="Tidy up"
        onClick={() => {
          change("", (before) => placed(before, layered(definition.nodes ?? [], definition.edges ?? [])))
          setTimeout(() => void fitView(FIT), 50)
        }}
      >
        <LayoutGrid size={15} />
      </button>
      <button
        className="icon quiet"
        aria-label="Open a file"
        title="Open a file"
        onClick={() => file.current?.click()}
      >
        <FolderOpen size={15} />
      </button>
      <button className="icon quiet" aria-label="Download as a file" title="Download" onClick={download}>
        <Download size={15} />
      </button>
      <input
        ref={file}
        type="file"
        accept={KINDS}
        aria-label="A workflow as JSON or YAML"
        hidden
        onChange={({ target }) => {
          if (target.files?.[0]) void open(target.files[0])
          target.value = ""
        }}
      />
    </>
  )
}
