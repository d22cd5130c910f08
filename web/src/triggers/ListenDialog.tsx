/** The dialog that captures one real HTTP request, so that it can be used as a workflow's sample data. */

import { useEffect, useState } from "react"
import { apiPath, type Json, post, type Problem } from "../api"
import { Dialog, ProblemNote } from "../components/basics"
import { SelectField } from "../components/fields/SimpleFields"
import { formatTime } from "../format"
import { usePolling, useQuery } from "../live"
import { RequestView, TextBlock } from "./webhooks/HttpMessage"
import type { Delivery, WebhookTest } from "./webhooks/types"
import { CurlExample, WebhookUrl } from "./webhooks/WebhookUrl"

const POLL_MS = 1000

interface ListenDialogProps {
  /** The name of a webhook. Its input mapping is applied, and its recent deliveries are offered. */
  webhook?: string
  /** Receives the workflow inputs for the request. The dialog then closes. */
  onSample: (inputs: Record<string, Json>) => void
  onClose: () => void
}

/** Create a temporary URL, and poll it until it has received a request. */
function useWebhookTest(webhook: string | undefined) {
  const [attempt, setAttempt] = useState(0)
  const [created, setCreated] = useState<{ test?: WebhookTest; problem?: Problem }>({})
  useEffect(() => {
    let isCurrent = true
    setCreated({})
    post<WebhookTest>("/v1/webhook-tests", { webhook }).then(
      (test) => isCurrent && setCreated({ test }),
      (problem: Problem) => isCurrent && setCreated({ problem }),
    )
    return () => void (isCurrent = false)
  }, [webhook, attempt])
  const path = created.test ? apiPath("webhook-tests", created.test.id) : null
  const { data, error, reload } = useQuery<WebhookTest>(path, { live: false })
  const isExpired = error?.status === 404
  usePolling(reload, POLL_MS, !!path && !data?.request && !isExpired)
  return {
    test: data ?? created.test,
    problem: created.problem ?? (isExpired ? undefined : error),
    isExpired,
    restart: () => setAttempt(attempt + 1),
  }
}

export default function ListenDialog({ webhook, onSample, onClose }: ListenDialogProps) {
  const { test, problem, isExpired, restart } = useWebhookTest(webhook)
  const [deliveryId, setDeliveryId] = useState("")
  const deliveries = useQuery<{ items: Delivery[] }>(
    webhook ? apiPath("webhooks", webhook, "deliveries") : null,
  )
  const delivery = useQuery<Delivery>(
    webhook && deliveryId ? apiPath("webhooks", webhook, "deliveries", deliveryId) : null,
    { live: false },
  )
  const stored = deliveries.data?.items.filter(({ can_resend }) => can_resend) ?? []
  const { request, inputs } = (deliveryId ? delivery.data : test) ?? {}
  return (
    <Dialog title="Listen for a test call" onClose={onClose} wide>
      {!deliveryId && !request && test && !isExpired && (
        <>
          <p>
            Send one request to this temporary URL within 10 minutes. No execution starts, and signatures are
            not checked.
          </p>
          <WebhookUrl url={test.url} label="Test URL" />
          <CurlExample url={test.url} />
        </>
      )}
      <p role="status" hidden={!!deliveryId || (!test && !!problem)}>
        {request ? (
          "Request received."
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
      {request && !inputs && (
        <p className="note bad" role="alert">
          This request does not fit the webhook's input mapping. Check that it has every field that the
          mapping reads.
        </p>
      )}
      <footer>
        {!deliveryId && (request || isExpired || problem) && <button onClick={restart}>Listen again</button>}
        <button onClick={onClose}>Cancel</button>
        <button
          className="primary"
          disabled={!inputs}
          onClick={() => {
            onSample(inputs!)
            onClose()
          }}
        >
          Use as sample data
        </button>
      </footer>
    </Dialog>
  )
}
