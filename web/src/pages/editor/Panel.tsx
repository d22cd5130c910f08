/** The frame beside the canvas, for what is chosen. */

import { Trash2 } from "lucide-react"
import type { ReactNode } from "react"

export function Panel({
  title,
  onRemove,
  children,
}: {
  title: string
  onRemove?: () => void
  children: ReactNode
}) {
  return (
    <aside className="panel beside" aria-label="Properties">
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
