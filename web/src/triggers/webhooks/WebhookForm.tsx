/** The form that creates or edits a webhook. */

import { useRef, useState } from "react"
import { apiPath, ApprovalRequired, type Problem, send } from "../../api"
import { ProblemNote } from "../../components/basics"
import { MultiChoiceField } from "../../components/fields/ChoiceFields"
import { CheckField, TextField } from "../../components/fields/SimpleFields"
import { Form } from "../../components/Form"
import { useQuery } from "../../live"
import { nameOf } from "../../session"
import { BusinessKeyFields } from "../BusinessKeyFields"
import { explainSaveError, FormFooter, NameField, TargetFields } from "../commonFields"
import type { TriggerFormProps } from "../TriggerForm"
import { useDraft } from "../useDraft"
import { AdvancedFields } from "./AdvancedFields"
import { SignatureFields } from "./SignatureFields"
import { SigningSecretFields, storeSecret, unusedSecretName } from "./SigningSecretFields"
import { METHODS, methodsOf, secretNamesOf, type Webhook, type WebhookDefinition } from "./types"

export function WebhookForm(props: TriggerFormProps) {
  const { data, error } = useQuery<Webhook>(props.latest ? apiPath("webhooks", props.latest.name) : null)
  return props.latest && !data ? <ProblemNote problem={error} /> : <Content {...props} saved={data} />
}

/**
 * The draft holds only the edited fields, which are laid over the latest saved definition. Saving therefore preserves
 * fields that the form does not show, and other users' changes to fields that were not edited.
 */
interface Draft {
  name: string
  edits: Partial<WebhookDefinition>
  /** The revision at which editing started. */
  revision: number
}

function Content({
  saved,
  isGone,
  workflow,
  draftKey,
  onSaved,
  onCancel,
}: TriggerFormProps & { saved?: Webhook }) {
  const initialName = saved?.name ?? (workflow ? `${workflow}-webhook` : "")
  const [{ name, edits, revision }, setDraft, forgetDraft] = useDraft<Draft>(
    draftKey,
    () => ({ name: initialName, edits: {}, revision: saved?.revision ?? 0 }),
    (draft) => draft.name !== initialName || Object.keys(draft.edits).length > 0,
  )
  const [problems, setProblems] = useState<ReadonlyMap<string, string>>(new Map())
  const newSecret = useRef({ name: "", value: "" }) // The name is set while the secret may exist.
  const definition: WebhookDefinition = { workflow: workflow ?? "", ...saved?.definition, ...edits }
  const hasSignedGet = !!definition.signature && methodsOf(definition).includes("GET")
  const problemAt = (field: string) => problems.get(field)
  const problemIn = (field: string) => [...problems].find(([path]) => path.split(".")[0] === field)?.[1]
  const set = (changes: Partial<WebhookDefinition>) => {
    setDraft((before) => ({ ...before, edits: { ...before.edits, ...changes } }))
    setProblems((before) => new Map([...before].filter(([path]) => !(path.split(".")[0] in changes))))
  }
  /** Store the new secret, if there is one, and return the value of the `secret` field. */
  const saveSecret = async () => {
    if (!definition.signature) return undefined
    const names = secretNamesOf(definition)
    if (!names[0]) {
      names[0] = newSecret.current.name ||= await unusedSecretName(name)
      await storeSecret(names[0], newSecret.current.value)
    }
    const distinct = [...new Set(names.filter(Boolean))]
    return distinct.length > 1 ? distinct : distinct[0]
  }
  /** Delete the new secret after a failed save. The node refuses if the webhook was saved after all. */
  const deleteNewSecret = async () => {
    const secret = newSecret.current
    if (!secret.name) return
    await send("DELETE", apiPath("secrets", secret.name), undefined).then(
      () => (secret.name = ""),
      () => {},
    )
  }
  const save = async () => {
    setProblems(new Map())
    try {
      const body = {
        ...definition,
        secret: await saveSecret(),
        unsigned_get: hasSignedGet && definition.unsigned_get,
      }
      await send(
        "PUT",
        `${apiPath("webhooks", name)}?if_revision=${isGone ? 0 : (saved?.revision ?? 0)}`,
        body,
      )
    } catch (error) {
      if (!(error instanceof ApprovalRequired)) await deleteNewSecret() // A pending request needs the secret.
      setProblems(explainSaveError(error as Problem, !saved))
      throw error
    }
    forgetDraft()
    return saved ? "Webhook saved" : "Webhook created"
  }
  return (
    <Form work={save} onDone={() => onSaved(name)}>
      <div className="writing webhook-form">
        <div className="fields">
          {saved && saved.revision > revision && (
            <p className="note wait" role="status">
              <strong>
                {nameOf(saved.changed_by) || "Someone"} changed this webhook while you were editing it.
              </strong>{" "}
              The form shows those changes, except in the fields that you edited.
            </p>
          )}
          {!saved && (
            <NameField
              value={name}
              onText={(next) => setDraft((before) => ({ ...before, name: next }))}
              problem={problemAt("name")}
              placeholder="order-paid"
            />
          )}
          <TargetFields target={definition} isFixed={!!workflow} onChange={set} problemAt={problemAt} />
          <MultiChoiceField
            label="Methods"
            choices={METHODS}
            value={methodsOf(definition)}
            onChange={(methods) => set({ methods: (methods ?? []) as string[] })}
            problem={problemIn("methods")}
            required
          />
          <fieldset>
            <legend>Verification</legend>
            <SignatureFields
              signature={definition.signature}
              onChange={(signature) => set({ signature })}
              problemAt={problemAt}
            />
            {definition.signature && (
              <SigningSecretFields
                signature={definition.signature}
                names={secretNamesOf(definition)}
                onNames={(secret) => set({ secret })}
                onValue={(value) => (newSecret.current.value = value)}
                canRotate={!!saved?.definition.signature}
                problem={problemIn("secret")}
              />
            )}
            {hasSignedGet && (
              <CheckField
                label="Accept GET requests without a signature"
                value={!!definition.unsigned_get}
                onChange={(unsigned_get) => set({ unsigned_get })}
                hint="Lets the workflow respond to a provider's verification challenge."
              />
            )}
          </fieldset>
          <TextField
            label="Description"
            value={definition.description ?? ""}
            onText={(description) => set({ description: description || undefined })}
            maxLength={1000}
            problem={problemAt("description")}
          />
          <BusinessKeyFields value={definition} source="request.body" onChange={set} problemAt={problemAt} />
          <AdvancedFields definition={definition} onChange={set} problemIn={problemIn} />
          <FormFooter
            isNew={!saved}
            onCancel={() => {
              forgetDraft()
              onCancel()
            }}
          />
        </div>
      </div>
    </Form>
  )
}
