/** The API client and its response types. Every request goes to the node that served the page. */

import { fromJson } from "./json"

export type Status =
  | "queued"
  | "running"
  | "waiting"
  | "paused"
  | "cancelling"
  | "completed"
  | "failed"
  | "cancelled"
  | "terminated"

export type StepStatus =
  | "pending"
  | "queued"
  | "running"
  | "waiting"
  | "completed"
  | "failed"
  | "skipped"
  | "cancelled"
  | "outcome_unknown"

export type Json = null | boolean | number | string | Json[] | { [key: string]: Json }

export interface StepError {
  code: string
  message: string
  node: string | null
  /** For a failure in a loop, the step and its zero-based item index (`share[137]`). `item` previews the item. */
  place?: string
  item?: string
}

export interface ExecutionSummary {
  id: string
  workflow_id: string
  status: Status
  created_at: string
  started_at: string | null
  finished_at: string | null
  duration_s: number | null
  tags: Record<string, string>
  error_message: string | null
  steps_total: number
  steps_done: number
  business_key?: string
  /** The time at which a delayed or debounced execution starts. */
  starts_at?: string
}

/** The resources that attempts have used. */
export interface Usage {
  wall_s: number
  cpu_s: number
  memory_peak_bytes: number
  bytes_in: number
  bytes_out: number
  calls: number
  meters?: Record<string, number>
}

/** The latest `ctx.heartbeat` of a running attempt. */
export interface Heartbeat {
  at: string
  details: Json
}

export interface Step {
  id: string
  type: string
  status: StepStatus
  path: number[]
  attempt: number
  started_at: string | null
  finished_at: string | null
  error: StepError | null
  waits_for: string | null
  phase?: "compensation" | "finally"
  /** The child execution that the step started. Set only in time travel. */
  child?: string
  usage?: Usage | null
  heartbeat?: Heartbeat
  /** The outcome of a write that arrived after its worker was declared lost. */
  late_result?: { at: string; result: Json; error: string | null; used: boolean }
}

/** A write that is in doubt, or that a retry or redrive would send. It may belong to a child execution. */
export interface Write {
  execution_id: string
  step: string
  path: number[]
  in_doubt: boolean
  /** The idempotency key under which it may have taken effect. */
  key: string | null
  /** The key that a retry would send, or null if the write is not sent again. */
  retry_key: string | null
  /** The command that supplies its result. */
  resolve: string | null
}

/** An estimated time range that contains the actual time in 80% of cases. */
export interface EtaRange {
  earliest: string
  latest: string
}

export interface StepPlace {
  step: string
  path: number[]
}

/** The state of an execution's compensations and finally steps. */
export interface Cleanup {
  outcome: "completed" | "failed" | "cancelled" | "restarted" | null
  compensation: "none" | "pending" | "running" | "blocked" | "completed" | "failed" | "skipped"
  compensated: number
  remaining: number
  running: (StepPlace & { child: string | null }) | null
  in_doubt: StepPlace[]
  failures: (StepPlace & { error: StepError; dead_letter: string | null })[]
  skipped: StepPlace[]
  finally: "none" | "pending" | "running" | "completed" | "failed" | "skipped"
  can_retry: boolean
  truncated?: boolean
}

export interface Execution extends Omit<ExecutionSummary, "error_message"> {
  workflow_version: number | null
  /** The label that selected the workflow version. */
  workflow_label?: string
  node_results: Record<string, Json>
  final_output: Json
  error: StepError | null
  priority: number
  steps?: Step[]
  usage?: Usage | null
  parent?: string
  origin?: string
  cleanup?: Cleanup
  restarted_as?: string
  restarted_from?: string
  expected_end?: EtaRange
  waited_for_regions_s?: number
  /** The schedule that started the execution, and the time interval that it covers. */
  started_by?: { kind: "schedule"; name: string; time: string; since: string }
}

export interface HistoryEvent {
  seq: number
  time: string
  type: string
  step?: string
  path?: number[]
  attempt?: number
  detail?: Record<string, Json>
}

export interface WorkflowNode {
  id: string
  type?: string
  data?: Record<string, Json>
  position?: { x: number; y: number }
  policy?: Record<string, Json>
  location?: string // The source line of a code workflow's step, as `file:line`.
  [other: string]: unknown
}

export interface WorkflowEdge {
  id?: string
  source: string
  target: string
  sourceHandle?: string | null
  targetHandle?: string | null
  condition?: string | null
}

export interface InputDeclaration {
  type?: string | null
  required?: boolean
  default?: Json
  description?: string
  title?: string
  /** An alias of `title`. Language version 1 accepts only this name. */
  label?: string
  choices?: Json[] | null
  format?: string | null
  /** In an approval form, the ports for which this field is required. */
  required_when?: string | string[]
  class?: string | string[]
}

export interface Definition {
  language?: number
  workflow_id?: string
  name?: string
  description?: string
  inputs?: Record<string, InputDeclaration>
  nodes?: WorkflowNode[] | null
  edges?: WorkflowEdge[] | null
  [other: string]: unknown
}

export interface Workflow {
  id: string
  version: number
  name: string
  description: string
  hash: string
  created_at: string
  steps_total: number
  signers?: string[]
  /** The labels that point to this version. */
  labels?: string[]
  turned_back?: boolean
  live_version?: number | null
  newest_version?: number
  releasing_version?: number | null
  workflow?: Definition
  /** Set in the response to a registration, as `PATH: message`. */
  warnings?: string[]
}

export const ENDED: ReadonlySet<string> = new Set(["completed", "failed", "cancelled", "terminated"])

/** Return whether the execution ran no step and only stores a trigger message that its workflow rejected. */
export const holdsMessage = ({ error }: Execution) => error?.code === "message_refused" && !error.node

export interface ProblemLocation {
  path: string
  message: string
  line?: number | null // The line in the YAML source.
  position?: number | null // The zero-based offset, in code points, into the string at `path`.
  advice?: string
  code?: string
}

/** An API error, with the code, detail and advice of its problem document. */
export class Problem extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    detail: string,
    readonly advice = "",
    readonly places: ProblemLocation[] = [],
    /** The whole problem document, because some error codes have extra fields. */
    readonly fields: Record<string, unknown> = {},
  ) {
    super(detail)
  }

  /** Whether a retry may succeed: the node was unreachable, busy or without a leader, or it required a new login. */
  get isPassing() {
    if (this.wantsFreshLogin) return false
    return this.status === 0 || this.status === 401 || this.status === 429 || this.status >= 500
  }

  /**
   * Whether a policy requires a more recent login. Renewing the token does not help; the user must log in at the
   * issuer again.
   */
  get wantsFreshLogin() {
    return this.code === "login_too_old"
  }

  /** The URL of a node in the tenant's region, if this node must not have the tenant's data. */
  get regionUrl(): string | undefined {
    const { addresses } = (this.fields.elsewhere ?? {}) as { addresses?: string[] }
    return this.code === "outside_region" ? addresses?.find((url) => /^https?:\/\//.test(url)) : undefined
  }
}

/**
 * Join approver requirements with "and". Duplicates are dropped, because several policies may require the same
 * approvers.
 */
export const joinApprovers = (approvers: string[]) => [...new Set(approvers)].join(" and ")

/** Thrown when a call needs four-eyes approval. The node has stored it as a change request and has not applied it. */
export class ApprovalRequired extends Problem {
  constructor(
    readonly request: string,
    approvers: string[],
    /** Whether the caller must resend the call after approval, because its request or response contains a secret. */
    readonly sendAgain = false,
  ) {
    const again = " After approval, submit it again within a day. It is not applied automatically."
    super(
      202,
      "waits",
      `This change needs approval from ${joinApprovers(approvers)}.${sendAgain ? again : ""}`,
    )
  }
}

/** Parse a 202 response that reports a change request. Return undefined for other 202 responses. */
export function parseApprovalRequired(responseBody: unknown): ApprovalRequired | undefined {
  const { request, waits_for: approvers, send_again } = (responseBody ?? {}) as Record<string, unknown>
  return typeof request === "string" && Array.isArray(approvers)
    ? new ApprovalRequired(request, approvers, send_again === true)
    : undefined
}

const TOKEN = "thaiyyal.token"
const LOGIN = "thaiyyal.login"
const TENANT = "thaiyyal.tenant"
const TENANT_HEADER = "X-Thaiyyal-Tenant"

/** The token that the node has rejected, remembered so that it is not sent again. */
let rejectedToken: string | null | undefined

function setSessionItem(name: string, value: string | null) {
  if (value) sessionStorage.setItem(name, value)
  else sessionStorage.removeItem(name)
}

/**
 * The login state of this tab. The token lasts as long as the tab, and is sent in a header rather than a cookie,
 * which prevents cross-site request forgery.
 */
export const session = {
  get token() {
    return sessionStorage.getItem(TOKEN)
  },
  set token(value: string | null) {
    rejectedToken = undefined
    previousTokens = []
    setSessionItem(TOKEN, value)
    setSessionItem(LOGIN, null)
  },
  /** The selected tenant, for users who can access several. */
  get tenant() {
    return sessionStorage.getItem(TENANT)
  },
  set tenant(value: string | null) {
    setSessionItem(TENANT, value)
  },
  /** Called when the node requires a new login. */
  onRefused: () => {},
  /** Called when another tab shares a new token with this one. */
  onRenewed: () => {},
  /** Called when the selected tenant is served only in another region. */
  onOutsideRegion: (_problem: Problem) => {},
}

/**
 * Extract the token from pasted text, which is either a token or a login link.
 *
 * Characters that are invalid in a header are removed. Chat and email programs add curly quotes, line breaks and
 * zero-width spaces.
 */
export const extractToken = (text: string) =>
  (/[?&]token=([\w.-]+)/.exec(text)?.[1] ?? text).replace(/[^\x21-\x7e]/g, "")

/** The node's response to a successful SSO login. */
export interface Login {
  token: string
  expires_in_s: number
  refresh_token: string | null
}

interface StoredLogin {
  refresh_token: string | null
  ends_at: number
}

const readStoredLogin = () => JSON.parse(sessionStorage.getItem(LOGIN) ?? "null") as StoredLogin | null

const PREVIOUS_TOKENS_MAX = 20
/** Previous tokens of this login. A tab that returns from the issuer may still identify the login by one of them. */
let previousTokens: string[] = []
const loginEvents = new EventTarget()

function applyLogin({ token, refresh_token, expires_in_s }: Login) {
  const had = [session.token ?? "", ...previousTokens].slice(0, PREVIOUS_TOKENS_MAX)
  session.token = token
  previousTokens = had
  setSessionItem(LOGIN, JSON.stringify({ refresh_token, ends_at: Date.now() + expires_in_s * 1000 }))
  loginEvents.dispatchEvent(new Event("taken"))
}

/** Shares new tokens with other tabs of the same login, because an issuer may accept a refresh token only once. */
const tabs = typeof document === "undefined" ? null : new BroadcastChannel(LOGIN)
tabs?.addEventListener(
  "message",
  ({ data }: MessageEvent<{ before: string; login: Login; isFresh: boolean }>) => {
    if (data.before !== session.token && !previousTokens.includes(data.before)) return
    applyLogin(data.login)
    session.onRenewed()
    if (data.isFresh) loginEvents.dispatchEvent(new Event("fresh"))
  },
)

/** Call `listener` when the user re-authenticates in another tab. Return a function that unsubscribes. */
export function onFreshLogin(listener: () => void) {
  loginEvents.addEventListener("fresh", listener)
  return () => loginEvents.removeEventListener("fresh", listener)
}

/** Replaces the token in all tabs that had the same one. A new login, unlike a renewal, also revokes that token. The old
 * refresh token is only discarded, because some issuers would end the new login together with it. */
export function saveLogin(login: Login, { isFresh = false, isNew = false } = {}) {
  const before = session.token
  applyLogin(login)
  if (before) tabs?.postMessage({ before, login, isFresh })
  if (isNew && before !== login.token) revokeToken(before)
}

const RENEW_MS = 10_000 // A token is renewed this long before it expires, to leave time for the request.
let renewing: Promise<unknown> | null = null

/** Renew the token, and return whether this call obtained a new one. */
async function renew({ refresh_token, ends_at }: StoredLogin): Promise<boolean> {
  try {
    saveLogin(await fetchUnauthenticated<Login>("/v1/login:renew", { refresh_token }))
    return true
  } catch (error) {
    if (readStoredLogin()?.ends_at !== ends_at) return false // Another tab has renewed it.
    if (!(error as Problem).isPassing) setSessionItem(LOGIN, null)
    else if (ends_at < Date.now()) throw error
    return false
  }
}

const BROADCAST_DELAY_MS = 3000 // Time for a broadcast to reach all tabs.

/**
 * Renew the token in one tab only; the other tabs receive the result.
 *
 * An issuer that sees a refresh token twice ends the whole login, and a node can prevent that only for the requests
 * that it receives itself. Web Locks are not available over plain HTTP.
 */
function renewInOneTab(login: StoredLogin): Promise<unknown> {
  if (!navigator.locks) return renew(login)
  const over = new AbortController()
  return new Promise((resolve, reject) => {
    const { signal } = over
    loginEvents.addEventListener("taken", resolve, { signal })
    const inTurn = async () => {
      if (await renew(login)) await new Promise((endDelay) => setTimeout(endDelay, BROADCAST_DELAY_MS))
    }
    const name = `${LOGIN} ${login.refresh_token?.slice(-8)}`
    navigator.locks.request(name, { signal }, inTurn).then(resolve, reject)
  }).finally(() => over.abort())
}

/** Renew the token if it is about to expire. Called before each request; concurrent requests share one renewal. */
async function stayLoggedIn() {
  const login = readStoredLogin()
  if (!login?.refresh_token || login.ends_at - Date.now() > RENEW_MS) return
  renewing ??= renewInOneTab(login).finally(() => (renewing = null))
  await renewing
}

export const jsonPostInit = (body: unknown): RequestInit => ({
  method: "POST",
  headers: { "Content-Type": "application/json" },
  body: JSON.stringify(body),
})

/** Asks the cluster to reject a session token or JWT from now on. */
export function revokeToken(token: string | null) {
  if (!token || /^tn[al]1-/.test(token)) return
  const headers = { Authorization: `Bearer ${token}` }
  fetch("/v1/sessions/current", { method: "DELETE", headers, keepalive: true }).catch(() => {})
}

/** Revokes this tab's token in the cluster, and its refresh token at the issuer. */
export function endLogin() {
  const refresh_token = readStoredLogin()?.refresh_token
  if (refresh_token)
    fetch("/v1/login:end", { ...jsonPostInit({ refresh_token }), keepalive: true }).catch(() => {})
  revokeToken(session.token)
}

/** Call a login endpoint, which needs no token. The method is POST if there is a body. */
export async function fetchUnauthenticated<T>(path: string, body?: unknown): Promise<T> {
  const response = await fetch(path, body === undefined ? {} : jsonPostInit(body)).catch(() => {
    throw new Problem(0, "unreachable", "The node is not responding.", "Try again in a moment.")
  })
  if (response.ok) return response.json()
  throw await problemOf(response)
}

export interface RequestOptions extends RequestInit {
  /**
   * The reason for revealing classified values, which the node records. It may be empty. If omitted, the values are
   * masked.
   */
  reason?: string
}

/**
 * Send an authenticated request and return the raw response.
 *
 * Throws a `Problem` if the node rejects the request or is unreachable. Throws `ApprovalRequired` if the call became
 * a change request, so that callers cannot mistake it for a success.
 */
export async function apiFetch(path: string, { reason, ...init }: RequestOptions = {}): Promise<Response> {
  await stayLoggedIn()
  const { token } = session
  if (rejectedToken !== undefined && rejectedToken === token)
    throw new Problem(401, "unauthenticated", "Your session has ended.")
  const headers = new Headers(init.headers)
  if (token) headers.set("Authorization", `Bearer ${token}`)
  if (session.tenant && !headers.has(TENANT_HEADER)) headers.set(TENANT_HEADER, session.tenant)
  if (reason === undefined) headers.set("X-Thaiyyal-Masks", "all")
  else if (reason) headers.set("X-Thaiyyal-Reason", encodeURIComponent(reason))
  let response: Response
  try {
    response = await fetch(path, { ...init, headers })
  } catch (error) {
    if (init.signal?.aborted) throw error
    const isRead = !init.method || init.method === "HEAD"
    throw new Problem(
      0,
      "unreachable",
      "The node is not responding.",
      isRead
        ? "It may be restarting. This page retries automatically."
        : "It may be restarting. The request may have succeeded, so check before you try again.",
    )
  }
  if (response.status === 202) {
    const waiting = parseApprovalRequired(
      await response
        .clone()
        .json()
        .catch(() => null),
    )
    if (waiting) throw waiting
  }
  if (response.ok) return response
  const problem = await problemOf(response)
  // The path may name another tenant, but then the page that asked shows the error.
  if (problem.regionUrl && !path.startsWith("/v1/tenants/")) session.onOutsideRegion(problem)
  if (problem.status === 401 && !problem.wantsFreshLogin) {
    // A request that was sent before a new login has the revoked token of the previous one.
    if (token === session.token) {
      rejectedToken = token
      session.onRefused()
    }
  }
  throw problem
}

async function problemOf(response: Response): Promise<Problem> {
  const problem = await response.json().catch(() => ({})) // A proxy may respond with HTML.
  return new Problem(
    response.status,
    problem.code ?? "unknown",
    problem.detail ?? response.statusText,
    problem.what_to_do,
    problem.problems,
    problem,
  )
}

export async function get<T>(path: string, signal?: AbortSignal): Promise<T> {
  return fromJson(await (await apiFetch(path, { signal })).text()) as T
}

/** Returns the user whom a token would log in, without logging in. Throws a Problem. */
export async function ownerOfToken<T>(token: string): Promise<T> {
  const response = await fetch("/v1/whoami", { headers: { Authorization: `Bearer ${token}` } }).catch(() => {
    throw new Problem(0, "unreachable", "The node is not responding.", "Try again in a moment.")
  })
  if (response.ok) return response.json()
  throw await problemOf(response)
}

/** Throw unless the caller can access the tenant. The selected tenant does not change. */
export const checkTenantAccess = (name: string) =>
  apiFetch("/v1/whoami", { headers: { [TENANT_HEADER]: name } })

export async function send<T>(
  method: "POST" | "PUT" | "DELETE",
  path: string,
  body?: unknown,
  options?: RequestOptions,
): Promise<T> {
  const response = await apiFetch(path, {
    ...options,
    method,
    headers: body === undefined ? {} : { "Content-Type": "application/json" },
    body: body === undefined ? undefined : JSON.stringify(body),
  })
  return (response.status === 204 ? null : fromJson(await response.text())) as T
}

export const post = <T = unknown>(path: string, body: unknown = {}, options?: RequestOptions) =>
  send<T>("POST", path, body, options)

/** Validate a YAML workflow on the node, and return the parsed definition with its errors. */
export async function readYaml(text: string) {
  const init = { method: "POST", headers: { "Content-Type": "application/yaml" }, body: text }
  const responseBody = await (await apiFetch("/v1/workflows:validate", init)).text()
  return fromJson(responseBody) as unknown as {
    workflow: Definition | null
    problems: ProblemLocation[]
  }
}

/**
 * Upload a large value to the payload store, and return a reference for use in inputs, signals and results.
 *
 * The blob's type is sent as the content type. With `format: "bytes"`, the value is stored as a file.
 */
export async function upload(value: Blob, query: { format?: "bytes"; name?: string } = {}) {
  // Saved emails and web pages have this type, and the node would parse them as forms.
  const isForm = value.type.startsWith("multipart/")
  const init = { method: "PUT", body: isForm ? new Blob([value]) : value }
  const { payload } = await (await apiFetch(`/v1/payloads?${new URLSearchParams(query)}`, init)).json()
  return { $payload: payload as string }
}

/** Return a random key that makes a request take effect once, even if it is resent. */
export const newIdempotencyKey = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join(
    "",
  )

/** Build an API path, URL-encoding each segment. */
export const apiPath = (...parts: string[]) => "/v1/" + parts.map(encodeURIComponent).join("/")

interface ServerEvent {
  id: string
  event: string
  data: string
}

/**
 * Yield server-sent events until the stream ends. Uses `fetch`, which can send the token. A 204 response yields
 * nothing.
 */
export async function* events(path: string, signal: AbortSignal): AsyncGenerator<ServerEvent> {
  yield* eventsOf(await apiFetch(path, { signal }))
}

/**
 * Parse the server-sent events of a response. The stream ends if nothing, not even a comment, arrives for
 * `silence_ms`.
 */
export async function* eventsOf({ body }: Response, silence_ms?: number): AsyncGenerator<ServerEvent> {
  if (!body) return
  const reader = body.pipeThrough(new TextDecoderStream()).getReader()
  let rest = ""
  for (;;) {
    const timer = silence_ms && setTimeout(() => void reader.cancel(), silence_ms)
    const { done, value } = await reader.read().finally(() => clearTimeout(timer))
    if (done) return
    rest += value
    if (!value.includes("\n")) continue // One event can be megabytes long.
    const blocks = rest.split("\n\n")
    rest = blocks.pop()!
    for (const block of blocks) {
      const found: ServerEvent = { id: "", event: "message", data: "" }
      for (const line of block.split("\n")) {
        const [, field, text] = /^(\w+): ?(.*)$/s.exec(line) ?? []
        if (field === "id" || field === "event" || field === "data") found[field] = text
      }
      if (found.data || found.event !== "message") yield found
    }
  }
}
