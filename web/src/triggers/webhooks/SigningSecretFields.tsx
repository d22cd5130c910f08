/** The fields that choose a webhook's signing secret: a stored secret, or a new value that is entered or generated. */

import { useState } from "react"
import { apiPath, get, send } from "../../api"
import { SelectField } from "../../components/fields/SimpleFields"
import { useQuery } from "../../live"
import { SecretField } from "../../packages/SecretField"
import { TextBlock } from "./HttpMessage"
import { SIGNATURE_PRESETS, type WebhookDefinition } from "./types"

interface Secrets {
  secrets: { name: string }[]
}

/** The presets whose provider chooses the secret. */
const PROVIDER_ISSUED = new Set(["stripe", "slack", "shopify", "twilio"])

/** Return a random secret. Its characters are valid as plain text, as hex and as Base64. */
function generateSecret(signature: WebhookDefinition["signature"]): string {
  const bytes = [...crypto.getRandomValues(new Uint8Array(32))]
  const prefix = signature === "standard-webhooks" ? "whsec_" : ""
  return prefix + bytes.map((byte) => byte.toString(16).padStart(2, "0")).join("")
}

/** Return a name for a webhook's new secret that no stored secret has, so that none is overwritten. */
export async function unusedSecretName(webhook: string): Promise<string> {
  const taken = new Set((await get<Secrets>("/v1/secrets")).secrets.map(({ name }) => name))
  const stem = `hook_${webhook.replace(/\W/g, "_")}`.slice(0, 60)
  let name = stem
  for (let number = 2; taken.has(name); number++) name = `${stem}_${number}`
  return name
}

export const storeSecret = (name: string, value: string) => send("PUT", apiPath("secrets", name), { value })

interface SigningSecretFieldsProps {
  signature: WebhookDefinition["signature"]
  /** The names of the accepted secrets. An empty first name stands for a new secret. */
  names: string[]
  onNames: (names: string[]) => void
  /** Receives the value of the new secret. */
  onValue: (value: string) => void
  /** Whether a second secret can be chosen, for a rotation. */
  canRotate: boolean
  problem?: string
}

export function SigningSecretFields(props: SigningSecretFieldsProps) {
  const { signature, names, onNames, onValue, canRotate, problem } = props
  const { data } = useQuery<Secrets>("/v1/secrets", { gap_ms: 2000 })
  const [current = "", previous = "", ...older] = names
  const stored = (data?.secrets ?? []).map(({ name }): [string, string] => [name, name])
  return (
    <>
      <SelectField
        label="Signing secret"
        value={current}
        onText={(name) => onNames([name, previous, ...older])}
        options={[["", "Create a new secret"], ...stored]}
        problem={problem}
      />
      {!current && <NewSecretField signature={signature} onValue={onValue} />}
      {canRotate && (
        <SelectField
          label="Previous secret"
          value={previous}
          onText={(name) => onNames([current, name, ...older])}
          options={[["", "None"], ...stored]}
          hint={`Also accepted, while you rotate the secret.${older.length ? ` Other accepted secrets: ${older.join(", ")}.` : ""}`}
        />
      )}
    </>
  )
}

function NewSecretField({ signature, onValue }: Pick<SigningSecretFieldsProps, "signature" | "onValue">) {
  const [generated, setGenerated] = useState("")
  const toggle = () => {
    const value = generated ? "" : generateSecret(signature)
    setGenerated(value)
    onValue(value)
  }
  const provider =
    typeof signature === "string" && PROVIDER_ISSUED.has(signature) && SIGNATURE_PRESETS[signature]
  return (
    <>
      {generated ? (
        <TextBlock
          title="Generated secret"
          value={generated}
          hint="Copy this value now, and enter it in the sender's settings. It is not shown again."
        />
      ) : (
        <SecretField
          label="Secret value"
          onChange={(value) => onValue(value ?? "")}
          isSet={false}
          required
          hint={
            provider
              ? `Paste the secret from ${provider}. If ${provider} needs the URL first, generate a value and replace it later.`
              : "The value is stored encrypted, and is not shown again."
          }
        />
      )}
      <p className="field-action">
        <button type="button" onClick={toggle}>
          {generated ? "Enter my own value" : "Generate a value"}
        </button>
      </p>
    </>
  )
}
