/** The dialogs that create, replace and delete a secret. A value exists only in memory, while its dialog is open. */

import { useState } from "react"
import { apiPath, type Problem, send } from "../../api"
import { CommandLine, Dialog } from "../../components/basics"
import { TextField } from "../../components/fields/SimpleFields"
import { DeleteDialog } from "../../components/DeleteDialog"
import { Form } from "../../components/Form"
import { SecretField } from "../../packages/SecretField"

export interface Secret {
  name: string
  changed_at: string
  /** The location of a secret that is linked to an external store. */
  place: string | null
}

const NAME = /^[A-Za-z_][A-Za-z0-9_]{0,99}$/

export const referenceTo = (name: string) => `{{ secrets.${name} }}`

export const MasterKeyNote = () => (
  <div className="note wait" role="status">
    <strong>This node has no master key, so it cannot store secrets.</strong> The master key encrypts them. An
    administrator must create one, unless other nodes already have it, and restart every node with{" "}
    <code>--master-key-file master.key</code>.
    <CommandLine text="(umask 077; set -C; thaiyyal-node cluster encryption create-key > master.key)" />
  </div>
)

interface SecretDialogProps {
  /** The secret whose value is replaced. Without it, the dialog creates a secret. */
  replacing?: Secret
  suggestedName: string
  existing: Secret[]
  onClose: () => void
}

export function SecretDialog({ replacing, suggestedName, existing, onClose }: SecretDialogProps) {
  const [name, setName] = useState(replacing?.name ?? suggestedName)
  const [value, setValue] = useState("")
  const [nameProblem, setNameProblem] = useState("")
  const [isKeyMissing, setKeyMissing] = useState(false)
  const checkName = () => {
    if (!NAME.test(name))
      return "Use up to 100 letters, digits or underscores, and do not start with a digit."
    const isTaken = !replacing && existing.some((secret) => secret.name === name)
    return isTaken
      ? `A secret named ${name} already exists. Choose another name, or replace that secret.`
      : ""
  }
  const save = async () => {
    const problem = checkName()
    setNameProblem(problem)
    setKeyMissing(false)
    if (problem) return ""
    try {
      await send("PUT", apiPath("secrets", name), { value })
    } catch (error) {
      if ((error as Problem).code !== "key_missing") throw error
      setKeyMissing(true)
      return ""
    }
    return `Secret ${name} ${replacing ? "replaced" : "created"}`
  }
  return (
    <Dialog title={replacing ? `Replace ${name}` : "Create secret"} onClose={onClose}>
      <Form work={save} onDone={onClose}>
        {replacing ? (
          <p>
            {replacing.place
              ? `This removes the link to ${replacing.place}, and stores the new value in the cluster.`
              : "The current value cannot be restored after you replace it."}
          </p>
        ) : (
          <TextField
            label="Name"
            required
            placeholder="BILLING_TOKEN"
            value={name}
            onText={(next) => {
              setName(next.trim())
              setNameProblem("")
            }}
            problem={nameProblem}
            hint={
              <>
                Steps read the secret as <code>{referenceTo(name || "NAME")}</code>.
              </>
            }
          />
        )}
        <SecretField
          label={replacing ? "New value" : "Value"}
          isSet={false}
          required
          onChange={(next) => setValue(next ?? "")}
          hint="At least 6 characters. You cannot view the value after you save it."
        />
        {isKeyMissing && <MasterKeyNote />}
        <footer>
          <button type="button" onClick={onClose}>
            Cancel
          </button>
          <button className="primary">{replacing ? "Replace" : "Create"}</button>
        </footer>
      </Form>
    </Dialog>
  )
}

export function DeleteSecretDialog({
  secret: { name, place },
  onClose,
}: {
  secret: Secret
  onClose: () => void
}) {
  return (
    <DeleteDialog
      title={`Delete ${name}?`}
      path={apiPath("secrets", name)}
      done={`Secret ${name} deleted`}
      forceLabel="Revoke it now, even though it is in use"
      onClose={onClose}
    >
      <p>{place ? `The value at ${place} is not deleted.` : "This cannot be undone."}</p>
    </DeleteDialog>
  )
}
