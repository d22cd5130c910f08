/** Loads one trigger, and shows its page or its form. Without a name, it shows the form for a new trigger. */

import type { ReactNode } from "react"
import { apiPath } from "../../api"
import { Empty, ProblemNote } from "../../components/basics"
import { useQuery } from "../../live"
import { go, href, useRoute } from "../../route"
import { KindChooser } from "../../triggers/KindChooser"
import { TriggerForm } from "../../triggers/TriggerForm"
import { TRIGGER_KINDS, type TriggerKind, triggerKindOf } from "../../triggers/useWorkflowTriggers"
import { MessageTriggerPage } from "./message-triggers/MessageTriggerPage"
import { SchedulePage } from "./schedules/SchedulePage"
import type { Schedule } from "./schedules/types"
import { WebhookPage } from "./webhooks/WebhookPage"

const openTrigger = (name: string) => go(["triggers", name])

export default function TriggerPage({ name, isEditing }: { name?: string; isEditing: boolean }) {
  return name ? <SavedTrigger name={name} isEditing={isEditing} /> : <NewTrigger />
}

function SavedTrigger({ name, isEditing }: { name: string; isEditing: boolean }) {
  const { data: schedule, error } = useQuery<Schedule>(apiPath("schedules", name))
  const isGone = error?.status === 404
  if (isGone && !(schedule && isEditing))
    return (
      <Empty title={`Trigger ${name} not found`}>
        <a className="button" href={href(["triggers"])}>
          View all triggers
        </a>
      </Empty>
    )
  if (!schedule) return <ProblemNote problem={error} />
  const kind = triggerKindOf(schedule.definition.when)
  if (isEditing)
    return (
      <FormPage title={`Edit ${TRIGGER_KINDS[kind].label.toLowerCase()}`} name={name}>
        <TriggerForm
          {...{ kind, isGone }}
          latest={schedule}
          draftKey={`edit ${kind} ${name}`}
          onSaved={() => openTrigger(name)}
          onCancel={() => openTrigger(name)}
        />
      </FormPage>
    )
  if (kind === "webhook") return <WebhookPage schedule={schedule} />
  if (schedule.trigger) return <MessageTriggerPage schedule={schedule} trigger={schedule.trigger} />
  return <SchedulePage schedule={schedule} />
}

/** Shows the form for the kind in `?new=`, where `1` means a schedule. For any other value, it asks for the kind. */
function NewTrigger() {
  const { query } = useRoute()
  const messageType = query.get("trigger") ?? undefined
  const requested = messageType ? "message" : query.get("new") === "1" ? "schedule" : query.get("new")!
  if (!Object.hasOwn(TRIGGER_KINDS, requested))
    return (
      <FormPage title="Create trigger">
        <KindChooser onChoose={(kind) => go(["triggers"], { new: kind })} />
      </FormPage>
    )
  const kind = requested as TriggerKind
  const draftKey = `new ${messageType ?? kind}`
  return (
    <FormPage title={`Create ${TRIGGER_KINDS[kind].label.toLowerCase()}`}>
      <TriggerForm
        key={draftKey}
        {...{ kind, messageType, draftKey }}
        onSaved={openTrigger}
        onCancel={() => go(["triggers"])}
      />
    </FormPage>
  )
}

function FormPage({ title, name, children }: { title: string; name?: string; children: ReactNode }) {
  return (
    <div className="page">
      <header className="top">
        <div>
          <a className="crumb" href={href(["triggers"])}>
            Triggers
          </a>
          {name && (
            <a className="crumb" href={href(["triggers", name])}>
              {name}
            </a>
          )}
          <h1>{title}</h1>
        </div>
      </header>
      {children}
    </div>
  )
}
