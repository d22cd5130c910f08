/** The page for one webhook: its URL, an example request, its settings and its recent deliveries. */

import { apiPath, post } from "../../../api"
import { Fact, ProblemNote } from "../../../components/basics"
import { ActionButton } from "../../../components/Confirmation"
import { count } from "../../../format"
import { useNow, useQuery } from "../../../live"
import { href } from "../../../route"
import { IfPermitted } from "../../../session"
import {
  defaultStatusOf,
  methodsOf,
  secretNamesOf,
  SIGNATURE_PRESETS,
  type Webhook,
  type WebhookDefinition,
} from "../../../triggers/webhooks/types"
import { CurlExample, WebhookUrl } from "../../../triggers/webhooks/WebhookUrl"
import { TriggerWarnings } from "../schedules/ScheduleSummary"
import { type Schedule, targetWorkflow } from "../schedules/types"
import { TriggerHeader } from "../TriggerHeader"
import { Deliveries } from "./Deliveries"
import "./page.css"

export function WebhookPage({ schedule }: { schedule: Schedule }) {
  const { name } = schedule
  const { data: webhook, error } = useQuery<Webhook>(apiPath("webhooks", name))
  const now = useNow(5000)

  return (
    <div className="page webhook">
      <TriggerHeader schedule={schedule}>
        <IfPermitted may="workflows:write">
          <ActionButton
            work={() => post(apiPath("schedules", name, "address"))}
            done="URL rotated"
            confirm={{
              title: `Rotate the URL of ${name}`,
              button: "Rotate URL",
              children: (
                <p>The current URL stops working immediately. You must give the new URL to every sender.</p>
              ),
            }}
          >
            Rotate URL…
          </ActionButton>
        </IfPermitted>
      </TriggerHeader>
      <TriggerWarnings schedule={schedule} now={now} />
      <ProblemNote problem={error} />
      {webhook && (
        <div className="webhook-overview">
          <section className="card" aria-label="Endpoint">
            <h2>Endpoint</h2>
            {webhook.url ? (
              <div>
                <WebhookUrl
                  url={webhook.url}
                  hint={
                    !webhook.definition.signature &&
                    "Treat this URL as a secret. Anyone who knows it can start the workflow."
                  }
                />
                <CurlExample url={webhook.url} definition={webhook.definition} />
              </div>
            ) : (
              <p className="hint">Only users who can edit this webhook can see its URL.</p>
            )}
          </section>
          <section className="card" aria-label="Settings">
            <h2>Settings</h2>
            <Settings definition={webhook.definition} />
          </section>
        </div>
      )}
      <Deliveries webhook={name} now={now} />
    </div>
  )
}

function describeSignature({ signature }: WebhookDefinition): string {
  if (!signature) return "None"
  if (typeof signature === "string") return SIGNATURE_PRESETS[signature] ?? signature
  return `${signature.hmac ? `HMAC-${signature.hmac.toUpperCase()}` : "Token"} in ${signature.header}`
}

function Settings({ definition }: { definition: WebhookDefinition }) {
  const { workflow, version, inputs, cors_origins, deduplicate_by, concurrency } = definition
  const secrets = secretNamesOf(definition)
  return (
    <dl>
      <Fact name="Workflow">
        <a href={href(["workflows", workflow], { version: `${version ?? ""}` })}>
          {targetWorkflow(definition)}
        </a>
      </Fact>
      <Fact name="Methods">{methodsOf(definition).join(", ")}</Fact>
      <Fact name="Signature">
        {describeSignature(definition)}
        {definition.unsigned_get && ", except for GET"}
      </Fact>
      {secrets.length > 0 && <Fact name="Signing secret">{secrets.join(", ")}</Fact>}
      <Fact name="Inputs">{inputs ? Object.keys(inputs).join(", ") || "None" : "From the body"}</Fact>
      <Fact name="Default response">
        {definition.wait_for_result
          ? "Workflow result"
          : `Status ${definition.status ?? defaultStatusOf(definition)}`}
      </Fact>
      <Fact name="Concurrency limit">{concurrency ? count(concurrency.max ?? 1) : "None"}</Fact>
      <Fact name="Deduplicate by">
        {deduplicate_by ? <code>{deduplicate_by}</code> : "Sender's delivery ID"}
      </Fact>
      {definition.retry_failed && <Fact name="Repeated delivery">Retries a failed execution</Fact>}
      {!!cors_origins?.length && <Fact name="CORS origins">{cors_origins.join(", ")}</Fact>}
    </dl>
  )
}
