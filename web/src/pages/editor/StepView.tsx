/** The wide view of a step below the canvas: its input, settings and output side by side. */

import { X } from "lucide-react"
import { useEffect, useEffectEvent } from "react"
import type { WorkflowNode } from "../../api"
import { focusCanvas } from "./canvas/focus"
import { StepEdges } from "./canvas/StepEdges"
import type { CanvasActions } from "./canvas/useCanvasActions"
import { StepInput } from "./fields/StepInput"
import { StepValuesProvider } from "./fields/stepValues"
import { Panel } from "./Panel"
import { StepForm } from "./StepForm"
import { StepOutput } from "./test-runs/StepOutput"
import "./stepView.css"

const POPUP_SELECTOR = "dialog[open], [role=dialog], [role=menu]"

interface StepViewProps {
  node: WorkflowNode
  steps: CanvasActions
  onClose: () => void
}

export function StepView({ node, steps, onClose }: StepViewProps) {
  const close = () => {
    if (document.activeElement instanceof HTMLElement) document.activeElement.blur() // commits a typed ID
    onClose()
    focusCanvas()
  }
  const onKey = useEffectEvent(({ key, defaultPrevented, target }: KeyboardEvent) => {
    const isForPopup = (target as Element).closest(`dialog, ${POPUP_SELECTOR}`)
    if (key === "Escape" && !defaultPrevented && !isForPopup && !document.querySelector(POPUP_SELECTOR))
      close()
  })
  useEffect(() => {
    const listener = (event: KeyboardEvent) => onKey(event)
    addEventListener("keydown", listener)
    return () => removeEventListener("keydown", listener)
  }, [])
  const closeButton = (
    <button className="icon quiet" aria-label="Close step" title="Close (Esc)" onClick={close}>
      <X size={16} />
    </button>
  )
  return (
    <Panel title={node.id} className="step-view" onRemove={steps.removeSteps} actions={closeButton}>
      <StepValuesProvider node={node}>
        <StepInput />
        <section className="step-settings" aria-label="Settings">
          <header>
            <h3>Settings</h3>
          </header>
          <StepForm node={node} onRename={(id) => steps.rename(node.id, id)} />
          <StepEdges step={node.id} steps={steps} />
        </section>
        <StepOutput step={node.id} />
      </StepValuesProvider>
    </Panel>
  )
}
