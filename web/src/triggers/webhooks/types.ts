/** API types for webhooks and their deliveries. */

import type { Json } from "../../api"
import type { BusinessKeySettings } from "../BusinessKeyFields"

export const METHODS = ["GET", "POST", "PUT", "PATCH", "DELETE"]

export const SIGNATURE_PRESETS: Record<string, string> = {
  github: "GitHub",
  stripe: "Stripe",
  slack: "Slack",
  shopify: "Shopify",
  bitbucket: "Bitbucket",
  twilio: "Twilio",
  "standard-webhooks": "Standard Webhooks",
}

/** A custom signature scheme. Without `hmac`, the header contains the secret itself. */
export type CustomSignature = {
  header: string
  hmac?: string
  encoding?: string
  prefix?: string
  text?: string
  timestamp_header?: string
  timestamp_prefix?: string
  tolerance?: string
  secret_encoding?: string
}

/** A webhook's settings. Defaults are omitted, and the node supports more fields than are listed here. */
export interface WebhookDefinition extends BusinessKeySettings {
  workflow: string
  version?: number | string | null
  description?: string
  inputs?: Record<string, Json>
  methods?: string[]
  cors_origins?: string[]
  signature?: string | CustomSignature
  secret?: string | string[]
  unsigned_get?: boolean
  deduplicate_by?: string
  retry_failed?: boolean
  status?: number
  wait_for_result?: boolean
  concurrency?: { max?: number; on_full?: string; key?: string }
}

export interface Webhook {
  name: string
  definition: WebhookDefinition
  /** Only for users who may edit the webhook. It is a path if the node has no public URL. */
  url?: string
  revision: number
  changed_by: string
}

export interface HttpRequest {
  method: string
  headers: Record<string, Json>
  query: Record<string, Json>
  body: Json
}

/** A request that a webhook has received. Lists omit `request`, `inputs` and the response's headers and body. */
export interface Delivery {
  id: string
  received_at: string
  method: string | null
  execution_id: string | null
  execution_status: string | null
  /** Why the delivery was rejected or skipped. */
  error: string | null
  can_resend: boolean
  /** Null while the caller is still waiting. */
  response: { status: number; headers?: Record<string, Json>; body?: string } | null
  request?: HttpRequest | null
  inputs?: Record<string, Json> | null
}

/** A temporary URL that captures its latest request. */
export interface WebhookTest {
  id: string
  url: string
  request: HttpRequest | null
}

export const methodsOf = ({ methods }: Pick<WebhookDefinition, "methods">) => methods ?? ["POST"]

export const defaultStatusOf = ({ signature }: WebhookDefinition) => (signature === "slack" ? 200 : 202)

export const secretNamesOf = ({ secret }: WebhookDefinition) => [secret ?? []].flat()
