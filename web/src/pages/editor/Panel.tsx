/** The frame of the side panel and of the step view. */

import { Trash2 } from "lucide-react"
import type { ReactNode, SyntheticEvent } from "react"
import { useEditor } from "./editorContext"
import { keepFocusedFieldVisible } from "./focusVisibility"

export function Panel({
  title,
  className = "",
  actions,
  onRemove,
  children,
}: {
  title: string
  className?: string
  /** Buttons at the end of the header. */
  actions?: ReactNode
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
      className={`panel beside ${className}`}
      aria-label="Properties"
      onClickCapture={settleAt("button")}
      onChangeCapture={settleAt("select, [type=checkbox]")}
      onDropCapture={settle}
    >
      <header>
        <h2>{title}</h2>
        {onRemove && (
          <button className="icon quiet" aria-label={`Delete ${title}`} title="Delete" onClick={onRemove}>
            <Trash2 size={14} />
          </button>
        )}
        {actions}
      </header>
      {children}
    </aside>
  )
}
