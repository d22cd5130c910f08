/** Shows the form for a kind of trigger. The Triggers page and the trigger dialog both use it. */

import { ScheduleForm } from "../pages/triggers/schedules/ScheduleForm"
import type { Schedule } from "../pages/triggers/schedules/types"
import type { TriggerKind } from "./useWorkflowTriggers"
import { WebhookForm } from "./webhooks/WebhookForm"
import "./triggers.css"

export interface TriggerFormProps {
  kind: TriggerKind
  /** The latest saved state of the trigger that is edited, or undefined for a new trigger. */
  latest?: Schedule
  /** Whether the trigger was deleted after it was loaded. */
  isGone?: boolean
  /** The ID of the workflow, if the user cannot choose another one. */
  workflow?: string
  /** The initial source type of a new message trigger, such as `kafka.messages`. */
  messageType?: string
  /** The key under which unsaved changes survive navigation. Without it, they are lost when the form closes. */
  draftKey?: string
  onSaved: (name: string) => void
  onCancel: () => void
}

export function TriggerForm(props: TriggerFormProps) {
  return (
    <>
      {props.isGone && (
        <p className="note wait" role="status">
          This trigger was deleted while you were editing it. Saving creates it again.
        </p>
      )}
      {props.kind === "webhook" ? <WebhookForm {...props} /> : <ScheduleForm {...props} />}
    </>
  )
}
