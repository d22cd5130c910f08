/** The frame beside the canvas, for what is chosen. */

import { Trash2 } from "lucide-react"
import type { ReactNode, SyntheticEvent } from "react"
import { useEditor } from "./editorContext"
import { keepFocusedFieldVisible } from "./focusVisibility"

export function Panel({
  title,
  onRemove,
  children,
}: {
  title: string
  onRemove?: () => void
  children: ReactNode
}) {
  // What is typed in a panel is one step back. A click or a dropped file may take it away, and so begins another.
  const { settle } = useEditor()
  const settleAt = (selector: string) => (event: SyntheticEvent) => {
    if ((event.target as Element).closest(selector)) settle()
  }
  return (
    <aside
      ref={keepFocusedFieldVisible}
      className="panel beside"
      aria-label="Properties"
      onClickCapture={settleAt("button")}
      onChangeCapture={settleAt("select, [type=checkbox]")}
      onDropCapture={settle}
    >
      <header>
        <h2>{title}</h2>
        {onRemove && (
          <button className="icon quiet" aria-label={`Remove ${title}`} title="Remove" onClick={onRemove}>
            <Trash2 size={14} />
          </button>
        )}
      </header>
      {children}
    </aside>
  )
}
