/** Copy, cut and paste of steps: by keys, which work where browsers give pages no clipboard, too, and by buttons. */

import { useEffect } from "react"
import { pluralize } from "../../../format"
import { runWithToast, copy, showToast } from "../../../components/basics"
import { decodeText } from "../../../components/textDecoding"

/** What is chosen as text, and in words. `pins`: how many pinned results the text has; they may be real data. */
interface CopiedSelection {
  text: string
  what: string
  pins: number
}

interface ClipboardHandlers {
  /** Undefined: nothing is chosen. */
  taken: () => CopiedSelection | undefined
  remove: () => void
  paste: (text: string) => void
}

/** In a field, and while a dialog is open, the keys are its own. */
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
      const read = async () => paste(decodeText(new Uint8Array(await file.arrayBuffer())).text)
      read().catch(() => paste("")) // a picture, perhaps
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
        showToast("The browser keeps the clipboard from buttons here: press Ctrl V on the canvas.")
      }
    },
  }
}
