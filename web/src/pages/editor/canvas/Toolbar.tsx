/** The toolbar above the canvas: undo, redo, and a menu with the other actions. */

import {
  ClipboardPaste,
  Copy,
  CopyPlus,
  Download,
  FolderOpen,
  Image,
  LayoutGrid,
  ListChecks,
  Redo2,
  Scissors,
  SquareDashed,
  StickyNote,
  Undo2,
} from "lucide-react"
import { useRef } from "react"
import { WORKFLOW_FILE_TYPES } from "../../../components/workflowFiles"
import { useEditor } from "../editorContext"
import { pinnedValues } from "../test-runs/samples"
import { withSelection, fullSelection, describeSelection } from "./selection"
import { type MenuItem, Menu } from "./Menu"
import { notesOf } from "./notes"
import { extractFragment } from "./fragments"
import { exportSvg } from "./svgExport"
import { useClipboard } from "./useClipboard"
import type { CanvasActions } from "./useCanvasActions"

export function Toolbar({ steps }: { steps: CanvasActions }) {
  const { editHistory, graph, definition, setGraph, undo, redo } = useEditor()
  const file = useRef<HTMLInputElement>(null)
  const { copyBy, pasteBy } = useClipboard({
    taken: () => {
      const fragment = extractFragment(graph)
      const what = describeSelection(fragment.nodes!.length, notesOf(fragment).length)
      const pins = Object.keys(pinnedValues(fragment, "results")).length
      return what ? { text: JSON.stringify(fragment, null, 2), what, pins } : undefined
    },
    remove: steps.removeSteps,
    paste: (text) => void steps.paste(text),
  })
  const title = `${editHistory.base?.id ?? definition.name ?? "workflow"}`
  const download = (text: string, type: string, extension: string) => {
    const link = document.createElement("a")
    link.href = URL.createObjectURL(new Blob([text], { type }))
    link.download = `${title.replace(/[^a-z0-9]+/gi, "_").toLowerCase()}_workflow.${extension}`
    link.click()
    URL.revokeObjectURL(link.href)
  }
  const isOff = !graph.steps.some(({ selected }) => selected) && !graph.selectedNotes?.length
  const groups: MenuItem[][] = [
    [
      { title: "Copy", icon: Copy, keys: "Ctrl C", isOff, run: (button) => void copyBy(button) },
      { title: "Cut", icon: Scissors, keys: "Ctrl X", isOff, run: (button) => void copyBy(button, true) },
      { title: "Paste", icon: ClipboardPaste, keys: "Ctrl V", run: () => void pasteBy() },
      { title: "Duplicate", icon: CopyPlus, keys: "Ctrl D", isOff, run: steps.duplicate },
    ],
    [
      {
        title: "Select all",
        icon: SquareDashed,
        keys: "Ctrl A",
        run: () => setGraph((before) => withSelection(before, fullSelection(before))),
      },
      {
        title: "Select multiple",
        icon: ListChecks,
        isOn: steps.isGathering,
        run: () => steps.setGathering(!steps.isGathering),
      },
      { title: "Add note", icon: StickyNote, run: steps.addNote },
      { title: "Auto-arrange", icon: LayoutGrid, isOff: !graph.steps.length, run: steps.tidy },
    ],
    [
      { title: "Open file…", icon: FolderOpen, run: () => file.current?.click() },
      {
        title: "Download JSON",
        icon: Download,
        run: () => download(JSON.stringify(definition, null, 2), "application/json", "json"),
      },
      {
        title: "Download SVG",
        icon: Image,
        run: () => download(exportSvg(graph, title), "image/svg+xml", "svg"),
      },
    ],
  ]
  return (
    <>
      <button className="icon quiet" aria-label="Undo" title="Undo (Ctrl Z)" onClick={undo}>
        <Undo2 size={15} />
      </button>
      <button className="icon quiet" aria-label="Redo" title="Redo (Ctrl Y)" onClick={redo}>
        <Redo2 size={15} />
      </button>
      <Menu label="More" groups={groups} />
      <input
        ref={file}
        type="file"
        accept={WORKFLOW_FILE_TYPES}
        aria-label="A workflow as JSON or YAML"
        hidden
        onChange={({ target }) => {
          if (target.files?.[0]) void steps.open(target.files[0])
          target.value = ""
        }}
      />
    </>
  )
}
