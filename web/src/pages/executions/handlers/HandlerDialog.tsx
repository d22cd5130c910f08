/** The form of one query, update or signal handler, with its reply. */

import { type ReactNode, useEffect, useState } from "react"
import { apiPath, type Json, Problem } from "../../../api"
import type { Handler } from "../../../code/handlers"
import { Dialog, ProblemNote } from "../../../components/basics"
import { Form, useIdempotencyKey } from "../../../components/Form"
import { JsonView } from "../../../components/JsonView"
import { uploadFilesIfLarge } from "../../../files"
import { usePolling, useQuery } from "../../../live"
import type { MaskedDataReader } from "../../../masks/reader"
import { ShowButton, useReader } from "../../../masks/RevealScope"
import { useSignal } from "../SignalDialog"
import { usePayloadFields } from "./usePayloadFields"

const POLL_MS = 1000

interface HandlerFormProps {
  id: string
  name: string
  payload: Json
  onClose: () => void
  children: ReactNode
}

export function HandlerDialog({
  id,
  handler,
  onClose,
}: {
  id: string
  handler: Handler
  onClose: () => void
}) {
  const [payload, fields] = usePayloadFields(handler)
  const [title, HandlerForm] = FORMS[handler.kind]
  return (
    <Dialog title={`${title} ${handler.name}`} onClose={onClose}>
      {handler.description && <p>{handler.description}</p>}
      <HandlerForm id={id} name={handler.name} payload={payload} onClose={onClose}>
        {fields}
      </HandlerForm>
    </Dialog>
  )
}

const Result = ({ value }: { value: Json | undefined }) => (
  <>
    <h3>Result</h3>
    <JsonView value={value ?? null} name="result" />
  </>
)

function QueryForm({ id, name, payload, onClose, children }: HandlerFormProps) {
  const reader = useReader()
  const [last, setLast] = useState<{ reader: MaskedDataReader; payload: Json; result: Json }>()
  const run = async (payload: Json) => {
    setLast(undefined)
    const path = apiPath("executions", id, "queries", name)
    const { result } = await reader.post<{ result: Json }>(path, { payload })
    setLast({ reader, payload, result })
    return ""
  }
  useEffect(() => {
    // The user has shown or hidden the masked values. If this fails, Run shows the error.
    if (last && last.reader !== reader) run(last.payload).catch(() => {})
  }, [reader, last])
  return (
    <Form work={() => run(payload)} onDone={onClose}>
      {children}
      <div role="status">{last?.reader === reader && <Result value={last.result} />}</div>
      <footer>
        <ShowButton />
        <button className="primary">Run</button>
      </footer>
    </Form>
  )
}

interface Update {
  status: "completed" | "pending"
  execution_id: string
  key: string
  result?: Json
  detail?: string
}

function UpdateForm({ id, name, payload, onClose, children }: HandlerFormProps) {
  const reader = useReader()
  const keyOf = useIdempotencyKey()
  const [round, setRound] = useState(0) // The same payload gets a new idempotency key only in a new round.
  const [sent, setSent] = useState<Update>()
  const send = async () => {
    const body = { payload: await uploadFilesIfLarge(payload), key: keyOf([round, payload]), wait_s: 1 }
    const path = apiPath("executions", id, "updates", name)
    const update = await reader.post<Update>(path, body).catch((problem: Problem) => {
      if (problem.code !== "update_rejected") throw problem
      setRound(round + 1) // It may be accepted later.
      throw new Problem(problem.status, problem.code, problem.message, "The update was rejected.")
    })
    setSent(update)
    return ""
  }
  const reset = () => {
    setRound(round + 1)
    setSent(undefined)
  }
  if (sent) return <UpdateReply name={name} sent={sent} onAgain={reset} />
  return (
    <Form work={send} onDone={onClose}>
      {children}
      <footer>
        <button className="primary">Send</button>
      </footer>
    </Form>
  )
}

/** Follows an update until it has its reply. */
function UpdateReply({ name, sent, onAgain }: { name: string; sent: Update; onAgain: () => void }) {
  const path = `${apiPath("executions", sent.execution_id, "updates", name)}?key=${sent.key}`
  const { data, error, reload } = useQuery<Update>(path, { live: false, by: useReader().get })
  const update = data ?? (sent.status === "pending" ? sent : undefined)
  const isPending = update?.status !== "completed" && (!error || error.isPassing)
  usePolling(reload, POLL_MS, isPending)
  return (
    <>
      <div role="status">
        {update?.status === "completed" && <Result value={update.result} />}
        {update && isPending && (
          <p className="note wait">
            The update is pending: {update.detail}. It continues if you close this dialog. Its idempotency key
            is <code>{sent.key}</code>.
          </p>
        )}
      </div>
      <ProblemNote problem={error} />
      {!isPending && (
        <footer>
          <ShowButton />
          {/* The second click of a double click on Send can land here. */}
          <button onClick={({ detail }) => detail < 2 && onAgain()}>New update</button>
        </footer>
      )}
    </>
  )
}

function SignalForm({ id, name, payload, onClose, children }: HandlerFormProps) {
  const send = useSignal(id)
  return (
    <Form work={() => send(name, payload).then(() => "Signal sent")} onDone={onClose}>
      {children}
      <footer>
        <button className="primary">Send</button>
      </footer>
    </Form>
  )
}

const FORMS = {
  query: ["Query", QueryForm],
  update: ["Update", UpdateForm],
  signal: ["Signal", SignalForm],
} as const
