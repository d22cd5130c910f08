/** Event handlers that let a field accept dropped files. Use them with the CSS class `takes-files`. */

import type { DragEvent } from "react"

export const fileDropHandlers = (onFiles: (file: File, all: File[]) => void) => ({
  onDragOver: (event: DragEvent<HTMLElement>) => {
    if (!event.dataTransfer.types.includes("Files")) return
    event.preventDefault()
    event.currentTarget.dataset.over = ""
  },
  onDragLeave: ({ currentTarget }: DragEvent<HTMLElement>) => delete currentTarget.dataset.over,
  onDrop: (event: DragEvent<HTMLElement>) => {
    delete event.currentTarget.dataset.over
    const [file] = event.dataTransfer.files
    if (!file) return
    event.preventDefault()
    event.stopPropagation()
    onFiles(file, [...event.dataTransfer.files])
  },
})
