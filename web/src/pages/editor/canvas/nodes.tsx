/** The node types of the editor's canvas: steps, with a collapse button for loops, and notes. */

import { type Node, type NodeProps, NodeResizeControl } from "@xyflow/react"
import { ChevronsLeftRight, ChevronsRightLeft } from "lucide-react"
import { createContext, memo, use } from "react"
import { pluralize } from "../../../format"
import { isSameStep, type StepNodeType, StepView } from "../../../graph/StepNode"
import { TriggerNode } from "../../../graph/TriggerNode"
import { type Note, NOTE_SIZE_LIMITS } from "./notes"

export type NoteNodeType = Node<{ note: Note }, "note">

/** Provides a stable callback. The editor's context changes on every keystroke, and would render all steps again. */
export const FoldContext = createContext<(loop: string, isFolded: boolean) => void>(() => {})

function EditableStepNode({ id, data, selected }: NodeProps<StepNodeType>) {
  const fold = use(FoldContext)
  const folded = data.folded as number
  return (
    <StepView id={id} data={data} selected={selected}>
      {!!data.hasBody && (
        <button
          className={folded ? "folding nodrag folded" : "folding nodrag"}
          aria-label={
            folded ? `${pluralize(folded, "step")} hidden: expand loop ${id}` : `Collapse loop ${id}`
          }
          aria-expanded={!folded}
          tabIndex={selected ? 0 : -1}
          onClick={(event) => {
            event.stopPropagation()
            fold(id, !folded)
          }}
        >
          {folded ? <ChevronsLeftRight size={11} /> : <ChevronsRightLeft size={11} />}
          {folded ? `${pluralize(folded, "step")} hidden` : "Collapse"}
        </button>
      )}
    </StepView>
  )
}

const NoteView = ({ data: { note }, selected }: NodeProps<NoteNodeType>) => (
  <>
    <div className={selected ? "sticky selected" : "sticky"}>{note.text || <em>Empty note</em>}</div>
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

export const NODE_TYPES = {
  step: memo(EditableStepNode, isSameStep),
  note: memo(NoteView),
  trigger: TriggerNode,
}
