/** Send a signal. An approval is answered on the page of its question. */

import { useState } from "react"
import { at, type Json, post } from "../../api"
import { sentAhead } from "../../files"
import { Dialog } from "../../parts/basics"
import { JsonField } from "../../parts/Fields"
import { Form, useKey } from "../../parts/Form"

export interface Wanted {
  /** What is waited for; without it any name can be given. */
  name?: string
}

interface SignalProps extends Wanted {
  execution: string
  onClose: () => void
}

interface Sent {
  /** Nodes before this field was there do not say it. */
  signal?: { taken: boolean; waits: string[] }
}

/** Sends it once, however often; tells whether a step has taken it. */
function useSignal(execution: string) {
  const keyOf = useKey()
  return async (name: string, value: Json) => {
    const payload = await sentAhead(value)
    const path = at("executions", execution, "signals", name)
    const { signal } = await post<Sent>(path, { payload, key: keyOf([name, payload]), require_path: true })
    if (!signal || signal.taken) return "Sent"
    const waits = signal.waits.length ? `what waits now is ${signal.waits.join(", ")}` : "no step waits now"
    return `No step waits for ${name}: it is kept until one does; ${waits}.`
  }
}

export function SignalDialog({ execution, name: wanted, onClose }: SignalProps) {
  const [name, setName] = useState(wanted ?? "")
  const [payload, setPayload] = useState<Json>()
  const send = useSignal(execution)
  return (
    <Dialog title="Send a signal" onClose={onClose}>
      <Form work={() => send(name.trim(), payload ?? null)} onDone={onClose}>
        <div className="field">
          <label htmlFor="signal">Name</label>
          <input id="signal" required value={name} onChange={(event) => setName(event.target.value)} />
        </div>
        <JsonField
          label="Payload"
          value={payload}
          onChange={setPayload}
          placeholder="null"
          hint="what the step gets as its result, in JSON"
        />
        <footer>
          <button className="primary">Send</button>
        </footer>
      </Form>
    </Dialog>
  )
}
