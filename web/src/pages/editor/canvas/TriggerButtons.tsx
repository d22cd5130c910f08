/** The canvas buttons that add a trigger, and that capture a request as the draft's sample inputs. */

import { Radio, Zap } from "lucide-react"
import { lazy, Suspense, useState } from "react"
import { Dialog, showToast } from "../../../components/basics"
import type { TriggerBoxes } from "../../../graph/useTriggerBoxes"
import type { EditorState } from "../editorContext"
import type { HttpRequest } from "../../../triggers/webhooks/types"
import { pinSizeError, withCapturedRequest } from "../test-runs/samples"

const ListenDialog = lazy(() => import("../../../triggers/ListenDialog"))

interface TriggerButtonsProps {
  editing: EditorState
  triggers: TriggerBoxes
  onSave: () => void
  onCaptured: () => void
}

export function TriggerButtons({ editing, triggers, onSave, onCaptured }: TriggerButtonsProps) {
  const { editHistory, graph, definition, verdict, change } = editing
  const [dialog, setDialog] = useState<"unsaved" | "listen">()
  const close = () => setDialog(undefined)
  const saveProblem = !graph.steps.length
    ? "Add at least one step before you save."
    : verdict?.errors.length
      ? "Fix the validation errors before you save."
      : ""
  const openSave = () => {
    close()
    onSave()
  }
  const storeSample = (request: HttpRequest) => {
    const error = pinSizeError({ ...request })
    if (error) return showToast(error, { bad: true })
    change("", (before) => ({ ...before, rest: withCapturedRequest(before.rest, request) }))
    onCaptured()
    showToast("Sample inputs updated. Open a step to drag their fields into its settings.")
  }
  return (
    <>
      <button title="Add trigger" onClick={editHistory.base ? triggers.add : () => setDialog("unsaved")}>
        <Zap size={14} aria-hidden="true" /> <span>Add trigger</span>
      </button>
      <button title="Listen for a test call" onClick={() => setDialog("listen")}>
        <Radio size={14} aria-hidden="true" /> <span>Listen for a test call</span>
      </button>
      {dialog === "unsaved" && (
        <Dialog title="Save the workflow first" onClose={close}>
          <p>A trigger starts a saved workflow, and this workflow has not been saved yet. {saveProblem}</p>
          <p>
            To build steps with the data of a real request, you can listen for a test call without saving.
          </p>
          <footer>
            <button onClick={() => setDialog("listen")}>Listen for a test call</button>
            <button className="primary" disabled={!!saveProblem} onClick={openSave}>
              Save workflow…
            </button>
          </footer>
        </Dialog>
      )}
      {dialog === "listen" && (
        <Suspense>
          <ListenDialog
            draft={definition}
            trigger={triggers.webhook}
            onSample={storeSample}
            onClose={close}
          />
        </Suspense>
      )}
    </>
  )
}
