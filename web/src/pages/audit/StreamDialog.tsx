/** The dialog that creates an audit stream. */

import { useState } from "react"
import { apiPath, send } from "../../api"
import { Dialog } from "../../components/basics"
import { Form } from "../../components/Form"
import { SelectField, TextField } from "../../components/fields/SimpleFields"

const FORMATS: [string, string][] = [
  ["plain", "Plain JSON"],
  ["ocsf", "OCSF"],
]

export function StreamDialog({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState("")
  const [url, setUrl] = useState("")
  const [format, setFormat] = useState("plain")
  const [secret, setSecret] = useState("")
  const create = async () => {
    const body = { to: url.trim(), as: format, header_secret: secret.trim() || undefined }
    await send("PUT", apiPath("audit", "streams", name), body)
    return "Stream created"
  }
  return (
    <Dialog title="Create audit stream" onClose={onClose}>
      <Form work={create} onDone={onClose}>
        <TextField
          label="Name"
          value={name}
          onText={setName}
          required
          pattern="[A-Za-z0-9][A-Za-z0-9._\-]{0,63}"
          title="Use letters, digits, periods, underscores and hyphens"
          placeholder="siem"
        />
        <TextField
          label="Destination URL"
          value={url}
          onText={setUrl}
          required
          hint="Starts with syslog+tls://, https:// or otlp://."
        />
        <SelectField label="Format" value={format} onText={setFormat} options={FORMATS} />
        <TextField
          label="Authorization secret (optional)"
          value={secret}
          onText={setSecret}
          hint="The name of a secret that holds the Authorization header. It must start with AUDIT_."
        />
        <p className="hint">
          To add filters or certificates, use <code>thaiyyal-node audit streams set</code>.
        </p>
        <footer>
          <button className="primary">Create stream</button>
        </footer>
      </Form>
    </Dialog>
  )
}
