/** The panel of several chosen steps and notes. */

import {
  AlignCenterHorizontal,
  AlignHorizontalSpaceBetween,
  AlignStartVertical,
  AlignVerticalSpaceBetween,
} from "lucide-react"
import { More } from "../../../parts/basics"
import { useEditing } from "../editing"
import { Panel } from "../Panel"
import { aligned, distributed } from "./arranging"
import { choiceOf, inWords } from "./choosing"

const SHOWN = 50

const WAYS = [
  ["Align in a row", AlignCenterHorizontal, aligned, "x"],
  ["Align in a column", AlignStartVertical, aligned, "y"],
  ["Distribute across", AlignHorizontalSpaceBetween, distributed, "x"],
  ["Distribute down", AlignVerticalSpaceBetween, distributed, "y"],
] as const

export function StepsForm({ onRemove }: { onRemove: () => void }) {
  const { drawing, change, choose } = useEditing()
  const { steps, notes } = choiceOf(drawing)
  return (
    <Panel title={inWords(steps.length, notes.length)} onRemove={onRemove}>
      <div className="sides">
        {WAYS.map(([title, Icon, arrange, along]) => (
          <button
            key={title}
            disabled={arrange === distributed && steps.length + notes.length < 3}
            onClick={() => change("", (before) => arrange(before, along))}
          >
            <Icon size={14} aria-hidden="true" /> {title}
          </button>
        ))}
      </div>
      <ul className="chosen">
        {steps.slice(0, SHOWN).map((id) => (
          <li key={id}>
            <button className="link strong" onClick={() => choose(id)}>
              {id}
            </button>
          </li>
        ))}
      </ul>
      <More left={steps.length - SHOWN} of="step" />
    </Panel>
  )
}
