/** The client for `/v1/graphql`: sends queries and mutations, and streams subscriptions. */

import { Kind, parse } from "graphql"
import {
  apiFetch,
  type RequestOptions,
  eventsOf,
  type Json,
  type ProblemLocation,
  Problem,
  jsonPostInit,
} from "../../api"
import { shellQuote } from "../../format"
import { fromJson } from "../../json"

const PATH = "/v1/graphql"

export interface Operation {
  /** Empty for an anonymous operation. */
  name: string
  kind: "query" | "mutation" | "subscription"
}

export interface GraphQLRequest {
  kind: Operation["kind"]
  body: { query: string; variables?: Json; operationName?: string }
}

export interface ResponseError {
  message: string
  locations?: { line: number; column: number }[]
  path?: (string | number)[]
  extensions?: {
    code?: string
    what_to_do?: string
    request_id?: string
    problems?: ProblemLocation[]
    /** The ID of the change request, if the mutation is waiting for approval. */
    request?: string
  }
}

export interface GraphQLResponse {
  data?: Json
  errors?: ResponseError[]
  extensions?: { cost?: number }
}

/** Return the operations in a document, or undefined if it does not parse. The node reports the syntax error. */
export function parseOperations(text: string): Operation[] | undefined {
  try {
    return parse(text, { noLocation: true })
      .definitions.filter((one) => one.kind === Kind.OPERATION_DEFINITION)
      .map(({ name, operation }) => ({ name: name?.value ?? "", kind: operation }))
  } catch {
    return undefined
  }
}

export function parseVariables(text: string): { value?: Json; problem?: string } {
  if (!text.trim()) return {}
  try {
    const value = fromJson(text)
    if (text.trim().startsWith("{")) return { value }
    return { problem: 'Variables must be a JSON object, such as {"first": 10}.' }
  } catch (error) {
    return { problem: `Invalid JSON: ${(error as Error).message}` }
  }
}

export const parseResponse = (text: string) => fromJson(text) as GraphQLResponse

function buildOptions(
  { body }: GraphQLRequest,
  headers: Record<string, string>,
  options: RequestOptions,
): RequestOptions {
  const init = jsonPostInit(body)
  return { ...options, ...init, headers: { ...init.headers, ...headers } }
}

/** Send a query or mutation and return the response text. `key` is the idempotency key for starts and signals. */
export async function sendOperation(
  request: GraphQLRequest,
  options: RequestOptions = {},
  key?: string,
): Promise<string> {
  try {
    return await (
      await apiFetch(PATH, buildOptions(request, key ? { "Idempotency-Key": key } : {}, options))
    ).text()
  } catch (error) {
    if (options.signal?.aborted || (error instanceof Problem && error.status !== 0)) throw error
    const advice =
      request.kind === "mutation"
        ? "It may be restarting. The mutation may have been applied, so check its result or try again in a moment."
        : "It may be restarting. Try again in a moment."
    throw new Problem(0, "unreachable", "The node is not responding.", advice)
  }
}

/** How long a stream may be silent before it is reconnected. The node sends a keep-alive comment every 15 s. */
const IDLE_TIMEOUT_MS = 45_000
const PAUSE_MS = 500
const PAUSE_MS_MAX = 8000

export interface Subscriber {
  /** The event ID of the last message. The caller can store it to resume later. */
  place: string
  onMessage: (text: string) => void
  onLine: (isUp: boolean) => void
}

/**
 * Stream a subscription until it completes or `options.signal` aborts it.
 *
 * After a disconnect it resumes from the last message. Errors that a retry cannot fix are thrown.
 */
export async function subscribe(
  request: GraphQLRequest,
  subscriber: Subscriber,
  options: RequestOptions & { signal: AbortSignal },
) {
  let pause_ms = PAUSE_MS
  while (!options.signal.aborted) {
    try {
      const from: Record<string, string> = subscriber.place ? { "Last-Event-ID": subscriber.place } : {}
      const response = await apiFetch(
        PATH,
        buildOptions(request, { Accept: "text/event-stream", ...from }, options),
      )
      subscriber.onLine(true)
      for await (const { id, event, data } of eventsOf(response, IDLE_TIMEOUT_MS)) {
        if (event === "complete" || options.signal.aborted) return
        if (event !== "next") continue
        subscriber.onMessage(data)
        subscriber.place = id || subscriber.place
        pause_ms = PAUSE_MS
      }
    } catch (error) {
      if (error instanceof Problem && !error.isPassing) throw error
    }
    if (options.signal.aborted) return
    subscriber.onLine(false)
    await new Promise((resolve) => setTimeout(resolve, pause_ms))
    pause_ms = Math.min(pause_ms * 2, PAUSE_MS_MAX)
  }
}

/** Control characters that JSON does not escape, and that a terminal may interpret as keystrokes. */
const CONTROL_CHARACTERS = /[\x7f-\x9f]/g

/** Return the request as a curl command. It contains no credentials: the CLI pipes them to curl. */
export function asCurl(
  { kind, body }: GraphQLRequest,
  to: { origin: string; tenant: string; needsLogin: boolean },
) {
  const isStream = kind === "subscription"
  const headers = [
    to.needsLogin && "@-",
    to.tenant !== "default" && `X-Thaiyyal-Tenant: ${to.tenant}`,
    "Content-Type: application/json",
    isStream && "Accept: text/event-stream",
  ].flatMap((header) => (header ? ["-H", header] : []))
  const data = JSON.stringify(body).replace(
    CONTROL_CHARACTERS,
    (one) => `\\u00${one.charCodeAt(0).toString(16)}`,
  )
  const curl = ["curl", isStream ? "-sSN" : "-sS", ...headers, to.origin + PATH, "-d", data]
  const login = ["thaiyyal-node", "access", "header", "--node", to.origin]
  return (to.needsLogin ? [login, curl] : [curl]).map((words) => words.map(shellQuote).join(" ")).join(" | ")
}
