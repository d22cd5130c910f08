/** Lists a webhook's recent deliveries, and shows the request and response of the selected one. */

import { useState } from "react"
import { apiPath } from "../../../api"
import { Dialog, Empty, ExecutionId, Fact, ProblemNote, StatusMark, Tabs } from "../../../components/basics"
import { ago, formatTime } from "../../../format"
import { useQuery } from "../../../live"
import { Masked } from "../../../masks/Masked"
import { href, updateQueryParams, useRoute } from "../../../route"
import { IfPermitted } from "../../../session"
import { RequestView, ResponseView, TextBlock } from "../../../triggers/webhooks/HttpMessage"
import type { Delivery } from "../../../triggers/webhooks/types"
import { ResendDialog } from "./ResendDialog"

function ResponseStatus({ delivery: { response } }: { delivery: Delivery }) {
  if (!response) return <span className="hint">Pending</span>
  return (
    <span className={`status is-${response.status < 400 ? "completed" : "failed"}`}>
      <i aria-hidden="true" />
      {response.status}
    </span>
  )
}

const ExecutionLink = ({ id, status }: { id: string; status: string | null }) => (
  <span className="line">
    <ExecutionId id={id} href={href(["executions", id])} />
    {status && <StatusMark status={status} />}
  </span>
)

export function Deliveries({ webhook, now }: { webhook: string; now: number }) {
  const { data, error } = useQuery<{ items: Delivery[] }>(apiPath("webhooks", webhook, "deliveries"))
  const selected = useRoute().query.get("delivery")
  return (
    <section className="deliveries" aria-label="Recent deliveries">
      <h2>Recent deliveries</h2>
      <ProblemNote problem={error} />
      {data?.items.length === 0 && (
        <Empty title="No deliveries yet">Requests to the webhook URL appear here as they arrive.</Empty>
      )}
      {!!data?.items.length && (
        <div className="scroll">
          <table className="plain">
            <thead>
              <tr>
                <th>Received</th>
                <th>Method</th>
                <th>Response</th>
                <th>Execution</th>
              </tr>
            </thead>
            <tbody>
              {data.items.map((delivery) => (
                <tr key={delivery.id}>
                  <td>
                    <button className="link" onClick={() => updateQueryParams({ delivery: delivery.id })}>
                      {formatTime(delivery.received_at)}
                    </button>{" "}
                    <small>{ago(delivery.received_at, now)}</small>
                  </td>
                  <td>{delivery.method ?? "–"}</td>
                  <td>
                    <ResponseStatus delivery={delivery} />
                  </td>
                  <td>
                    {delivery.execution_id && (
                      <ExecutionLink id={delivery.execution_id} status={delivery.execution_status} />
                    )}
                    {delivery.error && (
                      <span className="hint">
                        <Masked text={delivery.error} />
                      </span>
                    )}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      {selected && (
        <DeliveryDialog
          key={selected}
          webhook={webhook}
          id={selected}
          onClose={() => updateQueryParams({ delivery: undefined })}
        />
      )}
    </section>
  )
}

const TABS = [
  ["request", "Request"],
  ["response", "Response"],
  ["inputs", "Inputs"],
] as const

function DeliveryDialog({ webhook, id, onClose }: { webhook: string; id: string; onClose: () => void }) {
  const { data: delivery, error } = useQuery<Delivery>(apiPath("webhooks", webhook, "deliveries", id))
  const [tab, setTab] = useState<(typeof TABS)[number][0]>("request")
  const [isResending, setResending] = useState(false)
  const { request, response, inputs } = delivery ?? {}
  return (
    <Dialog title="Delivery" onClose={onClose} wide>
      <ProblemNote problem={error} />
      {delivery && (
        <div className="delivery">
          <dl className="facts">
            <Fact name="Received">{formatTime(delivery.received_at)}</Fact>
            <Fact name="Method">{delivery.method ?? "–"}</Fact>
            <Fact name="Response">
              <ResponseStatus delivery={delivery} />
            </Fact>
            <Fact name="Execution">
              {delivery.execution_id ? (
                <ExecutionLink id={delivery.execution_id} status={delivery.execution_status} />
              ) : (
                "Not started"
              )}
            </Fact>
          </dl>
          {delivery.error && (
            <p className="note bad">
              <Masked text={delivery.error} />
            </p>
          )}
          <Tabs label="Delivery details" tabs={TABS} chosen={tab} onChoose={setTab} />
          <div role="tabpanel" aria-label={TABS.find(([name]) => name === tab)![1]}>
            {tab === "request" &&
              (request ? (
                <RequestView request={request} />
              ) : (
                <p>The request was not stored, because it is too large or may contain personal data.</p>
              ))}
            {tab === "response" &&
              (response ? (
                <ResponseView response={response} />
              ) : (
                <p>The caller is still waiting for a response.</p>
              ))}
            {tab === "inputs" &&
              (inputs ? (
                <TextBlock
                  title="Workflow inputs"
                  value={inputs}
                  hint="The result of the webhook's current input mapping."
                />
              ) : (
                <p>No workflow inputs are available for this delivery.</p>
              ))}
          </div>
          {delivery.can_resend && (
            <IfPermitted may="executions:operate">
              <footer>
                <button onClick={() => setResending(true)}>Resend…</button>
              </footer>
            </IfPermitted>
          )}
          {isResending && (
            <ResendDialog webhook={webhook} delivery={delivery} onClose={() => setResending(false)} />
          )}
        </div>
      )}
    </Dialog>
  )
}
