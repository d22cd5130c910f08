/** The dialog that captures a real HTTP request, so that it can be used as a workflow's sample data. */

import { useEffect, useState } from "react"
import { apiPath, type Definition, post, type Problem } from "../api"
import { Dialog, ProblemNote } from "../components/basics"
import { SelectField } from "../components/fields/SimpleFields"
import { formatTime } from "../format"
import { usePolling, useQuery } from "../live"
import { RequestView, TextBlock } from "./webhooks/HttpMessage"
import type { Trigger } from "./useWorkflowTriggers"
import type { Delivery, HttpRequest, WebhookTest } from "./webhooks/types"
import { useRequestInputs } from "./webhooks/useRequestInputs"
import { CurlExample, WebhookUrl } from "./webhooks/WebhookUrl"
import "./triggers.css"

const POLL_MS = 1000

interface ListenDialogProps {
  /** The workflow that would receive the request. */
  draft: Definition
  /** The webhook whose input mapping is applied, and whose recent deliveries are offered. */
  trigger?: Trigger
  /** Receives the chosen request. The dialog then closes. */
  onSample: (request: HttpRequest) => void
  onClose: () => void
}

/** Create a temporary URL, and poll it for its latest request until it expires. */
function useWebhookTest() {
  const [attempt, setAttempt] = useState(0)
  const [created, setCreated] = useState<{ test?: WebhookTest; problem?: Problem }>({})
  useEffect(() => {
    let isCurrent = true
    setCreated({})
    post<WebhookTest>("/v1/webhook-tests").then(
      (test) => isCurrent && setCreated({ test }),
      (problem: Problem) => isCurrent && setCreated({ problem }),
    )
    return () => void (isCurrent = false)
  }, [attempt])
  const path = created.test ? apiPath("webhook-tests", created.test.id) : null
  const { data, error, reload } = useQuery<WebhookTest>(path, { live: false })
  const isExpired = error?.status === 404
  usePolling(reload, POLL_MS, !!path && !isExpired)
  return {
    test: data ?? created.test,
    problem: created.problem ?? (isExpired ? undefined : error),
    isExpired,
    restart: () => setAttempt(attempt + 1),
  }
}

export default function ListenDialog({ draft, trigger, onSample, onClose }: ListenDialogProps) {
  const webhook = trigger?.name
  const { test, problem, isExpired, restart } = useWebhookTest()
  const [deliveryId, setDeliveryId] = useState("")
  const deliveries = useQuery<{ items: Delivery[] }>(
    webhook ? apiPath("webhooks", webhook, "deliveries") : null,
  )
  const delivery = useQuery<Delivery>(
    webhook && deliveryId ? apiPath("webhooks", webhook, "deliveries", deliveryId) : null,
    { live: false },
  )
  const stored = deliveries.data?.items.filter(({ can_resend }) => can_resend) ?? []
  const request = (deliveryId ? delivery.data : test)?.request ?? undefined
  const { inputs, problem: refusal } = useRequestInputs(request, draft, trigger)
  return (
    <Dialog title="Listen for a test call" onClose={onClose} wide>
      {!deliveryId && test && !isExpired && (
        <>
          <p>
            Send a request to this temporary URL within 10 minutes. No execution starts, and signatures are
            not checked.
          </p>
          <WebhookUrl url={test.url} label="Test URL" />
          {!request && <CurlExample url={test.url} />}
        </>
      )}
      <p role="status" hidden={!!deliveryId || (!test && !!problem)}>
        {request ? (
          `Request received. ${isExpired ? "The test URL has expired." : "If you send another one, it replaces this one."}`
        ) : isExpired ? (
          "The test URL has expired."
        ) : (
          <span className="status is-running">
            <i aria-hidden="true" />
            {test ? "Waiting for a request…" : "Creating a test URL…"}
          </span>
        )}
      </p>
      {stored.length > 0 && (
        <SelectField
          label="Or use a recent delivery"
          value={deliveryId}
          onText={setDeliveryId}
          options={[
            ["", "None"],
            ...stored.map(({ id, method, received_at, response }): [string, string] => [
              id,
              [formatTime(received_at), method, response?.status].filter(Boolean).join(" · "),
            ]),
          ]}
        />
      )}
      <ProblemNote problem={deliveryId ? delivery.error : problem} />
      {request && <RequestView request={request} />}
      {inputs && <TextBlock title="Workflow inputs" value={inputs} />}
      {refusal?.status === 422 && (
        <p className="hint">
          This request does not fit {webhook ? `the input mapping of ${webhook}` : "the workflow's inputs"}. A
          live call would get this error:
        </p>
      )}
      <ProblemNote problem={refusal} />
      <footer className="always-visible">
        {!deliveryId && (isExpired || problem) && <button onClick={restart}>Listen again</button>}
        <button onClick={onClose}>Cancel</button>
        <button
          className="primary"
          disabled={!inputs}
          onClick={() => {
            onSample(request!)
            onClose()
          }}
        >
          Use as sample data
        </button>
      </footer>
    </Dialog>
  )
}
