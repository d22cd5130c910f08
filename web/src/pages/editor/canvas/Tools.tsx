/** The buttons above the canvas: back, forth, and one menu for all else. */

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
import { KINDS } from "../../../parts/opening"
import { useEditing } from "../editing"
import { pinned } from "../running/samples"
import { chosen, everything, inWords } from "./choosing"
import { type Item, Menu } from "./Menu"
import { notesOf } from "./notes"
import { partOf } from "./pasting"
import { pictureOf } from "./picture"
import { useClipboard } from "./useClipboard"
import type { Steps } from "./useSteps"

export function Tools({ steps }: { steps: Steps }) {
  const { story, drawing, definition, setDrawing, undo, redo } = useEditing()
  const file = useRef<HTMLInputElement>(null)
  const { copyBy, pasteBy } = useClipboard({
    taken: () => {
      const part = partOf(drawing)
      const what = inWords(part.nodes!.length, notesOf(part).length)
      const pins = Object.keys(pinned(part, "results")).length
      return what ? { text: JSON.stringify(part, null, 2), what, pins } : undefined
    },
    remove: steps.removeSteps,
    paste: (text) => void steps.paste(text),
  })
  const title = `${story.base?.id ?? definition.name ?? "workflow"}`
  const download = (text: string, type: string, ending: string) => {
    const link = document.createElement("a")
    link.href = URL.createObjectURL(new Blob([text], { type }))
    link.download = `${title.replace(/[^a-z0-9]+/gi, "_").toLowerCase()}_workflow.${ending}`
    link.click()
    URL.revokeObjectURL(link.href)
  }
  const isOff = !drawing.steps.some(({ selected }) => selected) && !drawing.chosenNotes?.length
  const groups: Item[][] = [
    [
      { title: "Copy", icon: Copy, keys: "Ctrl C", isOff, run: (button) => void copyBy(button) },
      { title: "Cut", icon: Scissors, keys: "Ctrl X", isOff, run: (button) => void copyBy(button, true) },
      { title: "Paste", icon: ClipboardPaste, keys: "Ctrl V", run: () => void pasteBy() },
      { title: "Duplicate", icon: CopyPlus, keys: "Ctrl D", isOff, run: steps.duplicate },
    ],
    [
      {
        title: "Choose all",
        icon: SquareDashed,
        keys: "Ctrl A",
        run: () => setDrawing((before) => chosen(before, everything(before))),
      },
      {
        title: "Choose several",
        icon: ListChecks,
        isOn: steps.isGathering,
        run: () => steps.setGathering(!steps.isGathering),
      },
      { title: "Add a note", icon: StickyNote, run: steps.addNote },
      { title: "Tidy up", icon: LayoutGrid, isOff: !drawing.steps.length, run: steps.tidy },
    ],
    [
      { title: "Open a file…", icon: FolderOpen, run: () => file.current?.click() },
      {
        title: "Download as a file",
        icon: Download,
        run: () => download(JSON.stringify(definition, null, 2), "application/json", "json"),
      },
      {
        title: "Download as a picture",
        icon: Image,
        run: () => download(pictureOf(drawing, title), "image/svg+xml", "svg"),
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
        accept={KINDS}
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
