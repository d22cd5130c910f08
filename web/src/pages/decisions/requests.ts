/** What waits for somebody's decision: changes that others have to agree to, and approvals of executions. Pure. */

import type { Definition, Json } from "../../api"
import { toldCall } from "../../format"

export type State = "waiting" | "agreed" | "done" | "refused" | "withdrawn" | "expired" | "void"

export interface Request {
  id: string
  operation: string
  thing: string
  by: string
  status: State
  asked: { rule: string; needed: number; who: string }[]
  waits_for: string[]
  agreed: { by: string; comment: string | null; at: string }[]
  at: string
  until: string
  ended_at: string | null
  outcome: string | null
  may_agree: boolean
  why_not: string | null
  /** Why it was carried out before anybody had agreed. */
  urgent: string | null
  request?: { method: string; path: string; body: Json }
  before?: Json
}

/** A step of an execution that whoever looks may decide. */
export interface Approval {
  execution_id: string
  workflow_id: string
  step: string
  signal: string
  at: string
  agreed: string[]
  /** So many have to decide yet, where several do. */
  missing: number
}

export interface Answer {
  decisions: Request[]
  approvals: Approval[]
}

export type Row = (Request | Approval) & { id: string }

export const isApproval = (one: Request | Approval): one is Approval => "execution_id" in one

export const waitsForMe = (one: Request | Approval) =>
  isApproval(one) || (one.status === "waiting" && one.may_agree)

/** How many decisions wait for whoever looks. */
export const waitingIn = ({ decisions, approvals }: Answer) =>
  decisions.filter(waitsForMe).length + approvals.length

/** It has been done, and still lacks its agreement. */
export const isUnagreed = ({ urgent, status }: Request) => !!urgent && status === "waiting"

/** What waits for whoever looks stands first. */
export const rowsOf = ({ decisions, approvals }: Answer): Row[] => [
  ...decisions.filter(waitsForMe),
  ...approvals.map((one) => ({ ...one, id: `${one.execution_id} ${one.signal}` })),
  ...decisions.filter((one) => !waitsForMe(one)),
]

/** `register workflow payout`, `put rules` */
export function titleOf({ operation, thing }: Request): string {
  const [kind, ...name] = thing.split(" ")
  if (kind === "the" || !name.length) return toldCall(operation)
  const call = toldCall(operation)
  return call.includes(kind) ? `${call} ${name.join(" ")}` : `${call}: ${thing}`
}

type Content =
  | { kind: "workflow"; before: Definition; after: Definition }
  | { kind: "text"; before: string; after: string }
  | { kind: "gone"; before: Json }
  | { kind: "other" }

const isObject = (value: Json | undefined): value is Record<string, Json> =>
  typeof value === "object" && value !== null && !Array.isArray(value)

/** What there is and what there would be, where the two can be compared: not once it is done. */
export function contentOf({ operation, request, before = null, status, urgent }: Request): Content {
  const body = request?.body
  if (status === "done" || urgent) return { kind: "other" }
  if (operation === "putRules" && isObject(body) && typeof body.text === "string")
    return { kind: "text", before: typeof before === "string" ? before : "", after: body.text }
  if (operation === "deleteWorkflow" && before !== null) return { kind: "gone", before }
  if (operation === "registerWorkflow" && isObject(body) && isObject(body.workflow))
    return {
      kind: "workflow",
      before: isObject(before) ? (before as Definition) : {},
      after: body.workflow as Definition,
    }
  return { kind: "other" }
}
