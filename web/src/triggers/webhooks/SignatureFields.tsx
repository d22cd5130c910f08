/** The fields that choose how a webhook verifies its sender: a provider's preset, a header token or a custom HMAC. */

import { renderInlineCode } from "../../components/basics"
import { SelectField, TextField } from "../../components/fields/SimpleFields"
import { type CustomSignature, SIGNATURE_PRESETS, type WebhookDefinition } from "./types"

const CUSTOM_DEFAULTS: Record<string, CustomSignature> = {
  header: { header: "X-Token" },
  hmac: { header: "X-Signature", hmac: "sha256" },
}

const ENCODINGS: [string, string][] = [
  ["hex", "Hex"],
  ["base64", "Base64"],
]

interface SignatureFieldsProps {
  signature: WebhookDefinition["signature"]
  onChange: (signature: WebhookDefinition["signature"]) => void
  problemAt: (field: string) => string | undefined
}

export function SignatureFields({ signature, onChange, problemAt }: SignatureFieldsProps) {
  const custom = typeof signature === "object" ? signature : undefined
  const bind = (name: keyof CustomSignature) => ({
    value: custom?.[name] ?? "",
    problem: problemAt(`signature.${name}`),
    onText: (text: string) => onChange({ ...custom!, [name]: text || undefined }),
  })
  return (
    <>
      <SelectField
        label="Signature"
        value={typeof signature === "string" ? signature : !custom ? "" : custom.hmac ? "hmac" : "header"}
        onText={(scheme) => onChange(CUSTOM_DEFAULTS[scheme] ?? (scheme || undefined))}
        options={[
          ["", "None"],
          ...Object.entries(SIGNATURE_PRESETS),
          ["header", "Token in a header"],
          ["hmac", "Custom HMAC"],
        ]}
        hint={
          signature
            ? "Requests that fail verification are rejected with status 401."
            : "Anyone who knows the URL can start the workflow."
        }
        problem={problemAt("signature")}
      />
      {custom && <TextField label="Header name" {...bind("header")} required />}
      {custom?.hmac && (
        <>
          <div className="pair">
            <SelectField
              label="Hash function"
              {...bind("hmac")}
              options={["1", "256", "384", "512"].map((size) => [`sha${size}`, `SHA-${size}`])}
            />
            <SelectField
              label="Encoding"
              {...bind("encoding")}
              options={[["", "Hex or Base64"], ...ENCODINGS]}
            />
            <TextField
              label="Prefix"
              {...bind("prefix")}
              hint={renderInlineCode("For example, `sha256=`.")}
            />
            <SelectField
              label="Secret encoding"
              {...bind("secret_encoding")}
              options={[["", "Plain text"], ...ENCODINGS]}
            />
          </div>
          <TextField
            label="Signed text"
            className="mono"
            {...bind("text")}
            placeholder="{body}"
            hint={renderInlineCode(
              "Can contain `{body}`, `{timestamp}`, `{method}`, `{url}`, `{form}` and `{header:NAME}`.",
            )}
          />
          {(custom.text?.includes("{timestamp}") ||
            custom.timestamp_header ||
            custom.timestamp_prefix ||
            custom.tolerance) && (
            <div className="pair">
              <TextField
                label="Timestamp header"
                {...bind("timestamp_header")}
                hint="For example, X-Timestamp."
              />
              <TextField
                label="Timestamp prefix"
                {...bind("timestamp_prefix")}
                hint={renderInlineCode("For a field inside the header, such as `t=`.")}
              />
              <TextField label="Timestamp tolerance" {...bind("tolerance")} placeholder="5m" />
            </div>
          )}
        </>
      )}
    </>
  )
}
