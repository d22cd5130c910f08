/** Send a signal; an approval has its two buttons. */

import { useState } from "react"
import { at, type Json, post } from "../../api"
import { sentAhead } from "../../files"
import { Dialog } from "../../parts/basics"
import { JsonField } from "../../parts/Fields"
import { Form, useKey } from "../../parts/Form"
import { TextArea } from "../../parts/TextArea"
import { nameOf, useSession } from "../../session"

export interface Wanted {
  /** What is waited for; without it any name can be given. */
  name?: string
  /** Who may decide, where the approval names them. */
  approvers?: string[]
  /** So many have to approve; `agreed` have. */
  needed?: number
  agreed?: string[]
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
  return async (name: string, value: Json, taken: string) => {
    const payload = await sentAhead(value)
    const path = at("executions", execution, "signals", name)
    const { signal } = await post<Sent>(path, { payload, key: keyOf([name, payload]) })
    if (!signal || signal.taken) return taken
    const waits = signal.waits.length ? `what waits now is ${signal.waits.join(", ")}` : "no step waits now"
    return `No step waits for ${name}: it is kept until one does; ${waits}.`
  }
}

export function SignalDialog({ execution, name: wanted, onClose, ...deciders }: SignalProps) {
  const [name, setName] = useState(wanted ?? "")
  const [payload, setPayload] = useState<Json>()
  const send = useSignal(execution)
  if (wanted?.startsWith("approval:"))
    return <ApprovalDialog execution={execution} name={wanted} {...deciders} onClose={onClose} />
  return (
    <Dialog title="Send a signal" onClose={onClose}>
      <Form work={() => send(name.trim(), payload ?? null, "Sent")} onDone={onClose}>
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

function ApprovalDialog(props: SignalProps & { name: string }) {
  const { execution, name, approvers = [], needed = 1, agreed = [], onClose } = props
  const { who } = useSession()
  const [comment, setComment] = useState("")
  const send = useSignal(execution)
  const decide = (button: string) => {
    const approved = button !== "reject"
    const left = needed - agreed.length - 1
    const counted = `Your approval is counted; ${left} more ${left === 1 ? "is" : "are"} needed`
    return send(name, { approved, comment }, !approved ? "Rejected" : left > 0 ? counted : "Approved")
  }
  return (
    <Dialog title={`Decide: ${name.slice("approval:".length)}`} onClose={onClose}>
      <Form work={decide} onDone={onClose}>
        {needed > 1 && (
          <p>
            {needed} {approvers.length ? `of ${approvers.join(", ")}` : "people"} have to approve, and one who
            rejects decides it; you are {nameOf(who.subject)}.
            {!!agreed.length && ` Approved so far by ${agreed.map(nameOf).join(", ")}.`}
          </p>
        )}
        {needed === 1 && !!approvers.length && (
          <p>
            {approvers.join(" or ")} may decide; you are {nameOf(who.subject)}.
          </p>
        )}
        <TextArea label="Comment" text={comment} onText={setComment} rows={2} />
        <footer>
          <button className="danger" value="reject">
            Reject
          </button>
          <button className="primary" value="approve">
            Approve
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}
