/** A dialog that sends a signal. Approvals have their own page. */

import { useState } from "react"
import { apiPath, type Json, post } from "../../api"
import { uploadFilesIfLarge } from "../../files"
import { ConfirmDialog } from "../../components/Confirmation"
import { JsonField } from "../../components/fields/Fields"
import { useIdempotencyKey } from "../../components/Form"

export interface SignalTarget {
  /** The signal that a step is waiting for, which prefills the name. */
  name?: string
}

interface SignalProps extends SignalTarget {
  execution: string
  onClose: () => void
}

interface SignalResponse {
  /** Missing if the request repeats an earlier one. */
  signal?: { taken: boolean; waits: string[] }
}

/** Return a function that sends a signal idempotently and reports whether a step consumed it. */
export function useSignal(execution: string) {
  const keyOf = useIdempotencyKey()
  return async (name: string, value: Json) => {
    const payload = await uploadFilesIfLarge(value)
    const path = apiPath("executions", execution, "signals", name)
    const { signal } = await post<SignalResponse>(path, {
      payload,
      key: keyOf([name, payload]),
    })
    if (!signal || signal.taken) return "Signal sent"
    const waits = signal.waits.length ? ` Steps are currently waiting for: ${signal.waits.join(", ")}.` : ""
    return `Signal ${name} is stored until a step waits for it.${waits}`
  }
}

export function SignalDialog({ execution, name: initialName, onClose }: SignalProps) {
  const [name, setName] = useState(initialName ?? "")
  const [payload, setPayload] = useState<Json>()
  const send = useSignal(execution)
  return (
    <ConfirmDialog
      title="Send a signal"
      button="Send"
      isSafe
      work={() => send(name.trim(), payload ?? null)}
      onClose={onClose}
    >
      <div className="field">
        <label htmlFor="signal">Name</label>
        <input id="signal" required value={name} onChange={(event) => setName(event.target.value)} />
      </div>
      <JsonField
        label="Payload"
        value={payload}
        onChange={setPayload}
        placeholder="null"
        hint="A JSON value, which becomes the result of the waiting step."
      />
    </ConfirmDialog>
  )
}
