/** The dialog that creates or edits a trigger of one workflow. */

import { useState } from "react"
import { apiPath } from "../api"
import { Dialog, ProblemNote } from "../components/basics"
import { useQuery } from "../live"
import type { Schedule } from "../pages/triggers/schedules/types"
import { href } from "../route"
import { usePermission } from "../session"
import { KindChooser } from "./KindChooser"
import { TriggerForm } from "./TriggerForm"
import { TRIGGER_KINDS, type TriggerKind, triggerKindOf } from "./useWorkflowTriggers"
import type { Webhook } from "./webhooks/types"
import { CurlExample, WebhookUrl } from "./webhooks/WebhookUrl"

interface TriggerDialogProps {
  /** The ID of a registered workflow. */
  workflow: string
  /** The trigger to edit. If omitted, the dialog creates one. */
  name?: string
  onClose: () => void
}

export default function TriggerDialog({ workflow, name, onClose }: TriggerDialogProps) {
  const mayWrite = usePermission("workflows:write")
  const [chosenKind, setChosenKind] = useState<TriggerKind>()
  const [createdWebhook, setCreatedWebhook] = useState<string>()
  const { data: latest, error } = useQuery<Schedule>(name ? apiPath("schedules", name) : null)
  const kind = latest ? triggerKindOf(latest.definition.when) : chosenKind
  const saved = (savedName: string) => {
    if (kind === "webhook" && !name) setCreatedWebhook(savedName)
    else onClose()
  }
  if (createdWebhook)
    return (
      <Dialog key="created" title={`Webhook ${createdWebhook} created`} onClose={onClose} wide>
        <SavedWebhook name={createdWebhook} hasExample />
        <footer>
          <a className="button" href={href(["triggers", createdWebhook])}>
            View deliveries
          </a>
          <button className="primary" onClick={onClose}>
            Done
          </button>
        </footer>
      </Dialog>
    )
  if (!kind)
    return (
      <Dialog key="choose" title={name ?? "Add trigger"} onClose={onClose}>
        {name ? <ProblemNote problem={error} /> : <KindChooser onChoose={setChosenKind} />}
        {name && !error && <p>Loading…</p>}
      </Dialog>
    )
  const { label } = TRIGGER_KINDS[kind]
  return (
    <Dialog
      key="form"
      title={name ? `${label} ${name}` : `Create ${label.toLowerCase()}`}
      onClose={onClose}
      wide
    >
      {name && kind === "webhook" && <SavedWebhook name={name} />}
      {latest && (
        <p>
          {!mayWrite && `${latest.in_words}. `}
          <a href={href(["triggers", latest.name])}>{kind === "webhook" ? "View deliveries" : "View runs"}</a>
        </p>
      )}
      {mayWrite && (
        <TriggerForm
          {...{ kind, latest, workflow }}
          isGone={error?.status === 404}
          onSaved={saved}
          onCancel={onClose}
        />
      )}
    </Dialog>
  )
}

function SavedWebhook({ name, hasExample }: { name: string; hasExample?: boolean }) {
  const { data, error } = useQuery<Webhook>(apiPath("webhooks", name))
  if (!data?.url) return <ProblemNote problem={error} />
  return (
    <>
      <WebhookUrl url={data.url} />
      {hasExample && <CurlExample url={data.url} definition={data.definition} />}
    </>
  )
}
