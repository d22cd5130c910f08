/** What stands on the editor's canvas: a step that can be folded where it is a loop, and a note. */

import { type Node, type NodeProps, NodeResizeControl } from "@xyflow/react"
import { ChevronsLeftRight, ChevronsRightLeft } from "lucide-react"
import { createContext, memo, use } from "react"
import { pluralize } from "../../../format"
import { isSameStep, type StepNodeType, StepView } from "../../../graph/StepNode"
import { type Note, NOTE_SIZE_LIMITS } from "./notes"

export type NoteNodeType = Node<{ note: Note }, "note">

/** Always the same function: the editor's own context is another with each key, and all steps would be drawn again. */
export const FoldContext = createContext<(loop: string, isFolded: boolean) => void>(() => {})

function EditableStepNode({ id, data, selected }: NodeProps<StepNodeType>) {
  const fold = use(FoldContext)
  const folded = data.folded as number
  return (
    <StepView id={id} data={data} selected={selected}>
      {!!data.hasBody && (
        <button
          className={folded ? "folding nodrag folded" : "folding nodrag"}
          aria-label={`${folded ? `${pluralize(folded, "step")} folded` : "Fold"}: the body of ${id}`}
          aria-expanded={!folded}
          tabIndex={selected ? 0 : -1}
          onClick={(event) => {
            event.stopPropagation()
            fold(id, !folded)
          }}
        >
          {folded ? <ChevronsLeftRight size={11} /> : <ChevronsRightLeft size={11} />}
          {folded ? `${pluralize(folded, "step")} folded` : "fold"}
        </button>
      )}
    </StepView>
  )
}

const NoteView = ({ data: { note }, selected }: NodeProps<NoteNodeType>) => (
  <>
    <div className={selected ? "sticky selected" : "sticky"}>{note.text || <em>An empty note</em>}</div>
    {selected && (
      <NodeResizeControl
        minWidth={NOTE_SIZE_LIMITS.min}
        minHeight={NOTE_SIZE_LIMITS.min}
        maxWidth={NOTE_SIZE_LIMITS.max}
        maxHeight={NOTE_SIZE_LIMITS.max}
      />
    )}
  </>
)

export const NODE_TYPES = { step: memo(EditableStepNode, isSameStep), note: memo(NoteView) }
