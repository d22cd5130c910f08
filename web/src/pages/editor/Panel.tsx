/** The frame of the properties panel next to the canvas. */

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
  // Typing in a panel is one undo step. A click or a dropped file may remove the typed text, so it starts a new one.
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
