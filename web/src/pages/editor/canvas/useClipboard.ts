/** Copy, cut and paste of steps: by keys, which work where browsers give pages no clipboard, too, and by buttons. */

import { useEffect } from "react"
import { several } from "../../../format"
import { attempt, copy, say } from "../../../parts/basics"
import { textOfBytes } from "../../../parts/reading"

/** What is chosen as text, and in words. `pins`: how many pinned results the text has; they may be real data. */
interface Taken {
  text: string
  what: string
  pins: number
}

interface Clipboard {
  /** Undefined: nothing is chosen. */
  taken: () => Taken | undefined
  remove: () => void
  paste: (text: string) => void
}

/** In a field, and while a dialog is open, the keys are its own. */
export const isElsewhere = (target: EventTarget | null) =>
  (target instanceof Element &&
    !!target.closest("input:not([type=checkbox]), textarea, [contenteditable]")) ||
  !!document.querySelector("dialog[open]")

export function useClipboard({ taken, remove, paste }: Clipboard) {
  const told = ({ what, pins }: Taken, isCut: boolean) =>
    `${what} ${isCut ? "cut" : "copied"}${pins ? `, with ${several(pins, "pinned result")}` : ""}`
  useEffect(() => {
    const onCopy = (event: ClipboardEvent) => {
      const found = isElsewhere(event.target) || getSelection()?.toString() ? undefined : taken()
      if (!found) return
      event.preventDefault()
      event.clipboardData!.setData("text/plain", found.text)
      if (event.type === "cut") remove()
      say(told(found, event.type === "cut"))
    }
    const onPaste = (event: ClipboardEvent) => {
      if (isElsewhere(event.target)) return
      event.preventDefault()
      const [file] = event.clipboardData!.files
      if (!file) return paste(event.clipboardData!.getData("text/plain"))
      const read = async () => paste(textOfBytes(new Uint8Array(await file.arrayBuffer())).text)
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
      const isDone = await attempt(told(found, isCut), () => copy(found.text, button))
      if (isDone && isCut) remove()
    },
    pasteBy: async () => {
      try {
        paste(await navigator.clipboard.readText())
      } catch {
        say("The browser keeps the clipboard from buttons here: press Ctrl V on the canvas.")
      }
    },
  }
}
