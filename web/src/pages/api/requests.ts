/** What is sent to `/v1/graphql`, and what comes back: one answer, or the messages of a subscription. */

import { Kind, parse } from "graphql"
import { ask, type Asking, eventsOf, type Json, type Place, Problem, sent } from "../../api"
import { forShell } from "../../format"
import { fromJson } from "../../json"

const PATH = "/v1/graphql"

export interface Operation {
  /** Empty if it has none. */
  name: string
  kind: "query" | "mutation" | "subscription"
}

export interface Request {
  kind: Operation["kind"]
  body: { query: string; variables?: Json; operationName?: string }
}

export interface Fault {
  message: string
  locations?: { line: number; column: number }[]
  path?: (string | number)[]
  extensions?: {
    code?: string
    what_to_do?: string
    request_id?: string
    problems?: Place[]
    /** Of a mutation that waits until others have agreed. */
    request?: string
  }
}

export interface Answer {
  data?: Json
  errors?: Fault[]
  extensions?: { cost?: number }
}

/** Nothing for a text that is no document: the node says what is wrong with it. */
export function operationsIn(text: string): Operation[] | undefined {
  try {
    return parse(text, { noLocation: true })
      .definitions.filter((one) => one.kind === Kind.OPERATION_DEFINITION)
      .map(({ name, operation }) => ({ name: name?.value ?? "", kind: operation }))
  } catch {
    return undefined
  }
}

export function variablesIn(text: string): { value?: Json; problem?: string } {
  if (!text.trim()) return {}
  try {
    const value = fromJson(text)
    if (text.trim().startsWith("{")) return { value }
    return { problem: 'Variables are one object, such as {"first": 10}.' }
  } catch (error) {
    return { problem: `This is no JSON: ${(error as Error).message}` }
  }
}

export const answerIn = (text: string) => fromJson(text) as Answer

function asking({ body }: Request, headers: Record<string, string>, how: Asking): Asking {
  const init = sent(body)
  return { ...how, ...init, headers: { ...init.headers, ...headers } }
}

/** The text of the answer to a query or a mutation. Under one `key` a start or a signal happens once. */
export async function askOnce(request: Request, how: Asking = {}, key?: string): Promise<string> {
  try {
    return await (await ask(PATH, asking(request, key ? { "Idempotency-Key": key } : {}, how))).text()
  } catch (error) {
    if (how.signal?.aborted || (error instanceof Problem && error.status !== 0)) throw error
    const advice =
      request.kind === "mutation"
        ? "It may be restarting, and may have done it: look, or try again in a moment."
        : "It may be restarting: try again in a moment."
    throw new Problem(0, "unreachable", "The node does not answer.", advice)
  }
}

/** The node sends a comment every 15 s. */
const SILENCE_MS = 45_000
const PAUSE_MS = 500
const PAUSE_MS_MAX = 8000

export interface Follower {
  /** Of the last message; kept by the caller, who may go on from there another time. */
  place: string
  onMessage: (text: string) => void
  onLine: (isUp: boolean) => void
}

/** Until the subscription is complete or `how.signal` ends it. After a break it goes on behind its last message.
 * Throws the refusals that waiting does not mend. */
export async function follow(request: Request, follower: Follower, how: Asking & { signal: AbortSignal }) {
  let pause_ms = PAUSE_MS
  while (!how.signal.aborted) {
    try {
      const from: Record<string, string> = follower.place ? { "Last-Event-ID": follower.place } : {}
      const response = await ask(PATH, asking(request, { Accept: "text/event-stream", ...from }, how))
      follower.onLine(true)
      for await (const { id, event, data } of eventsOf(response, SILENCE_MS)) {
        if (event === "complete" || how.signal.aborted) return
        if (event !== "next") continue
        follower.onMessage(data)
        follower.place = id || follower.place
        pause_ms = PAUSE_MS
      }
    } catch (error) {
      if (error instanceof Problem && !error.isPassing) throw error
    }
    if (how.signal.aborted) return
    follower.onLine(false)
    await new Promise((resolve) => setTimeout(resolve, pause_ms))
    pause_ms = Math.min(pause_ms * 2, PAUSE_MS_MAX)
  }
}

/** JSON leaves these as they are, and a terminal may take them for keys. */
const CONTROLS = /[\x7f-\x9f]/g

/** The login is not in it: the command line tool hands it to curl through a pipe. */
export function asCurl({ kind, body }: Request, to: { origin: string; tenant: string; needsLogin: boolean }) {
  const isStream = kind === "subscription"
  const headers = [
    to.needsLogin && "@-",
    to.tenant !== "default" && `X-Thaiyyal-Tenant: ${to.tenant}`,
    "Content-Type: application/json",
    isStream && "Accept: text/event-stream",
  ].flatMap((header) => (header ? ["-H", header] : []))
  const data = JSON.stringify(body).replace(CONTROLS, (one) => `\\u00${one.charCodeAt(0).toString(16)}`)
  const curl = ["curl", isStream ? "-sSN" : "-sS", ...headers, to.origin + PATH, "-d", data]
  const login = ["thaiyyal-node", "access", "header", "--node", to.origin]
  return (to.needsLogin ? [login, curl] : [curl]).map((words) => words.map(forShell).join(" ")).join(" | ")
}
