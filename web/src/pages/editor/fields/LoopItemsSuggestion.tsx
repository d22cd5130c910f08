/** Offers the list in a loop's input as its `items`, for a loop that was connected before that list was known. */

import type { WorkflowNode } from "../../../api"
import { isLoopWithoutItems, itemsTemplateFor } from "../loopItems"
import { useStepValues } from "./stepValues"

interface LoopItemsSuggestionProps {
  node: WorkflowNode
  onChange: (node: WorkflowNode) => void
}

export function LoopItemsSuggestion({ node, onChange }: LoopItemsSuggestionProps) {
  const { look, known } = useStepValues()!
  const items = known.level === 2 && isLoopWithoutItems(node) && itemsTemplateFor(look?.names.input)
  if (!items) return null
  return (
    <p className="note other">
      <span>
        The input contains a list: <code>{items}</code>
      </span>
      <button onClick={() => onChange({ ...node, data: { ...node.data, items } })}>Use this list</button>
    </p>
  )
}
