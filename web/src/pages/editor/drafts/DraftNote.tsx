/** Beside the title: that the drawing is not saved. */

import { useEditing } from "../editing"
import { isChanged } from "../story"

export function DraftNote({ onDiscard }: { onDiscard: () => void }) {
  const { story } = useEditing()
  if (!isChanged(story)) return null
  return (
    <span>
      <em>not saved</em>{" "}
      <button className="link" onClick={onDiscard}>
        discard
      </button>
    </span>
  )
}
