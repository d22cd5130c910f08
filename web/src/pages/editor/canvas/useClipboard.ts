/** Copy, cut and paste for steps, by button or shortcut. Shortcuts also work where the Clipboard API is denied. */

import { useEffect } from "react"
import { pluralize } from "../../../format"
import { runWithToast, copy, showToast } from "../../../components/basics"
import { decodeText } from "../../../components/textDecoding"

/** The selection as text, with a description. `pins` counts its pinned results, which may contain real data. */
interface CopiedSelection {
  text: string
  what: string
  pins: number
}

interface ClipboardHandlers {
  /** Returns the selection, or undefined if nothing is selected. */
  taken: () => CopiedSelection | undefined
  remove: () => void
  paste: (text: string) => void
}

/** Return whether a text field or an open dialog should handle the keys instead of the canvas. */
export const isInFieldOrDialog = (target: EventTarget | null) =>
  (target instanceof Element &&
    !!target.closest("input:not([type=checkbox]), textarea, [contenteditable]")) ||
  !!document.querySelector("dialog[open]")

export function useClipboard({ taken, remove, paste }: ClipboardHandlers) {
  const describeCopy = ({ what, pins }: CopiedSelection, isCut: boolean) =>
    `${what} ${isCut ? "cut" : "copied"}${pins ? `, with ${pluralize(pins, "pinned result")}` : ""}`
  useEffect(() => {
    const onCopy = (event: ClipboardEvent) => {
      const found = isInFieldOrDialog(event.target) || getSelection()?.toString() ? undefined : taken()
      if (!found) return
      event.preventDefault()
      event.clipboardData!.setData("text/plain", found.text)
      if (event.type === "cut") remove()
      showToast(describeCopy(found, event.type === "cut"))
    }
    const onPaste = (event: ClipboardEvent) => {
      if (isInFieldOrDialog(event.target)) return
      event.preventDefault()
      const [file] = event.clipboardData!.files
      if (!file) return paste(event.clipboardData!.getData("text/plain"))
      const read = async () => paste(decodeText(new Uint8Array(await file.arrayBuffer())))
      read().catch(() => paste("")) // not text, for example an image
    }
    document.addEventListener("copy", onCopy)
    document.addEventListener("cut", onCopy)
    document.addEventListener("paste", onPaste)
    return () => {
      document.removeEventListener("copy", onCopy)
      document.removeEventListener("cut", onCopy)
      document.removeEventListener("paste", onPaste)
    }
  })
  return {
    copyBy: async (button: HTMLElement, isCut = false) => {
      const found = taken()
      if (!found) return
      const isDone = await runWithToast(describeCopy(found, isCut), () => copy(found.text, button))
      if (isDone && isCut) remove()
    },
    pasteBy: async () => {
      try {
        paste(await navigator.clipboard.readText())
      } catch {
        showToast("The browser blocked access to the clipboard. Press Ctrl V on the canvas to paste.")
      }
    },
  }
}
