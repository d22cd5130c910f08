/** The properties panel for a selection of several steps and notes. */

import {
  AlignCenterHorizontal,
  AlignHorizontalSpaceBetween,
  AlignStartVertical,
  AlignVerticalSpaceBetween,
} from "lucide-react"
import { More } from "../../../components/basics"
import { useEditor } from "../editorContext"
import { Panel } from "../Panel"
import { alignSelection, distributeSelection } from "./arrangement"
import { selectionOf, describeSelection } from "./selection"

const LISTED_MAX = 50

const ARRANGE_ACTIONS = [
  ["Align in a row", AlignCenterHorizontal, alignSelection, "x"],
  ["Align in a column", AlignStartVertical, alignSelection, "y"],
  ["Space horizontally", AlignHorizontalSpaceBetween, distributeSelection, "x"],
  ["Space vertically", AlignVerticalSpaceBetween, distributeSelection, "y"],
] as const

export function MultiSelectionForm({ onRemove }: { onRemove: () => void }) {
  const { graph, change, choose } = useEditor()
  const { steps, notes } = selectionOf(graph)
  return (
    <Panel title={describeSelection(steps.length, notes.length)} onRemove={onRemove}>
      <div className="sides">
        {ARRANGE_ACTIONS.map(([title, Icon, arrange, axis]) => (
          <button
            key={title}
            disabled={arrange === distributeSelection && steps.length + notes.length < 3}
            onClick={() => change("", (before) => arrange(before, axis))}
          >
            <Icon size={14} aria-hidden="true" /> {title}
          </button>
        ))}
      </div>
      <ul className="chosen">
        {steps.slice(0, LISTED_MAX).map((id) => (
          <li key={id}>
            <button className="link strong" onClick={() => choose(id)}>
              {id}
            </button>
          </li>
        ))}
      </ul>
      <More left={steps.length - LISTED_MAX} of="step" />
    </Panel>
  )
}
