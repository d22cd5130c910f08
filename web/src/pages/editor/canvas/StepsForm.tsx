/** The panel of several chosen steps. */

import { several } from "../../../format"
import { Panel } from "../Panel"

interface StepsFormProps {
  steps: string[]
  onChoose: (id: string) => void
  onRemove: () => void
}

/** Of several steps there are no settings in common: what is done with them stands above the canvas. */
export function StepsForm({ steps, onChoose, onRemove }: StepsFormProps) {
  return (
    <Panel title={several(steps.length, "step")} onRemove={onRemove}>
      <ul>
        {steps.slice(0, 50).map((id) => (
          <li key={id}>
            <button className="link strong" onClick={() => onChoose(id)}>
              {id}
            </button>
          </li>
        ))}
      </ul>
      {steps.length > 50 && <p className="hint">and {steps.length - 50} more</p>}
    </Panel>
  )
}
