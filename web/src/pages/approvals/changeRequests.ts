/** Types and pure helpers for change requests, and for listing them together with pending approval steps. */

import { joinApprovers, type Definition, type Json } from "../../api"
import { ms } from "../../format"
import { describeOperation } from "../../operationNames"
import type { ApprovalDetails } from "./approvals"

export type ChangeRequestStatus = "waiting" | "agreed" | "done" | "refused" | "withdrawn" | "expired" | "void"

export interface ChangeRequest {
  id: string
  operation: string
  thing: string
  by: string
  status: ChangeRequestStatus
  asked: { rule: string; needed: number; who: string }[]
  waits_for: string[]
  agreed: { by: string; comment: string | null; at: string }[]
  at: string
  until: string
  ended_at: string | null
  outcome: string | null
  may_agree: boolean
  why_not: string | null
  /** The reason given for running the call before it was approved. */
  urgent: string | null
  /** Whether the requester must resubmit the call after approval, because the cluster does not run it automatically. */
  send_again: boolean
  /** The call's response once it has run. Only the requester receives it. */
  answer?: { status: number; body: Json } | null
  request?: { method: string; path: string; body: Json }
  before?: Json
  move?: LabelMove
}

/** The change that a call would make to a workflow label. */
export interface LabelMove {
  label: string
  from_version: number | null
  to_version: number | null
  before: Definition | null
  after: Definition | null
}

/** An approval step in a list. */
export interface PendingApproval {
  execution_id: string
  workflow_id: string
  step: string
  /** The item index in each enclosing loop. */
  path: number[]
  signal: string
  title: string | null
  at: string
  until: string | null
  /** Whether an approver has requested information from the current user. */
  may_reply: boolean
  may_answer: boolean
  status: ApprovalDetails["status"]
  is_call: boolean
  requested_by: string[]
  trigger: string | null
  agreed: string[]
  /** The number of approvals that are still required. */
  missing: number
}

export interface ApprovalsResponse {
  decisions: ChangeRequest[]
  approvals: PendingApproval[]
  truncated?: boolean
}

export type ApprovalRow = (ChangeRequest | PendingApproval) & { id: string }

export const isApproval = (one: ChangeRequest | PendingApproval): one is PendingApproval =>
  "execution_id" in one

type ApprovalRef = Pick<PendingApproval, "execution_id" | "step" | "path">

export const approvalId = ({ execution_id, step, path }: ApprovalRef) =>
  JSON.stringify([execution_id, step, path])

/** Return the path segments and query parameters of an approval's page. */
export const approvalRoute = ({
  execution_id,
  step,
  path,
}: ApprovalRef): [string[], Record<string, string>] => [
  ["approvals", execution_id, step],
  { path: path.join(",") },
]

/** Return whether the request is approved, and is waiting for the requester to resubmit the call. */
export const needsResubmit = ({ status, send_again }: ChangeRequest) => status === "agreed" && send_again

/** Return whether an item needs action from the user whose subject is `me`. */
export const waitsFor = (me: string, one: ChangeRequest | PendingApproval) =>
  isApproval(one)
    ? one.may_answer || one.may_reply
    : (one.status === "waiting" && one.may_agree) || (needsResubmit(one) && one.by === me)

/** Count the items that need action from the user `me`. */
export const countPending = ({ decisions, approvals }: ApprovalsResponse, me: string) =>
  decisions.filter((one) => waitsFor(me, one)).length + approvals.length

/** Return whether the call was run as urgent and still needs approval. */
export const isUnapprovedUrgent = ({ urgent, status }: ChangeRequest) => !!urgent && status === "waiting"

export const approvalRow = (one: PendingApproval) => ({ ...one, id: approvalId(one) })

/**
 * Merge change requests and approvals into one list. Items that need action from `me` come first, and the others
 * follow, newest first. `involved` may repeat the approvals that wait for `me`.
 */
export const rowsOf = (
  { decisions, approvals }: ApprovalsResponse,
  me: string,
  involved: ApprovalRow[] = [],
): ApprovalRow[] => {
  const pending = new Set(approvals.map(approvalId))
  const others = [...decisions, ...involved].filter((one) => !waitsFor(me, one) && !pending.has(one.id))
  return [
    ...decisions.filter((one) => waitsFor(me, one)),
    ...approvals.map(approvalRow),
    ...others.sort((one, other) => ms(other.at) - ms(one.at)),
  ]
}

/** Return the name of the resource in an API path, such as a schedule, calendar, key, data class or legal hold. */
function resourceName(path = ""): string {
  const name =
    /^\/v1\/(?:schedules|calendars|kv|access\/quotas|data\/(?:classes|holds|marks))\/([^/?]+)/.exec(
      path,
    )?.[1] ?? ""
  try {
    return decodeURIComponent(name)
  } catch {
    return name
  }
}

/** Return a title such as "register workflow payout", "put policies" or "put schedule nightly: workflow payout". */
export function titleOf({ operation, thing, request }: ChangeRequest): string {
  const [kind, ...name] = thing.split(" ")
  const call = `${describeOperation(operation)} ${resourceName(request?.path)}`.trim()
  if (kind === "the" || !name.length) return call
  return describeOperation(operation).includes(kind) ? `${call} ${name.join(" ")}` : `${call}: ${thing}`
}

/** Return the ID of the execution that the call started or changed. */
export function executionOf({ answer, request }: ChangeRequest): string | undefined {
  const body = isObject(answer?.body) ? answer.body : {}
  const inPath = /^\/v1\/executions\/(\w+)\//.exec(request?.path ?? "")?.[1]
  return [body.execution_id, body.id, inPath].find(
    (id): id is string => typeof id === "string" && /^[0-9a-f]{26}$/.test(id),
  )
}

export type RequestAction = "agree" | "refuse" | "withdraw" | "urgent"

/** Describe the result of an action. `before` is the request as the user saw it before the action. */
export function describeActionResult(
  verb: RequestAction,
  before: ChangeRequest,
  after: ChangeRequest,
): string {
  const { status, waits_for: missing, outcome } = after
  if (verb === "refuse") return "Change request rejected"
  if (verb === "withdraw") return "Change request withdrawn"
  const more = after.asked.slice(before.asked.length).map(({ rule }) => rule)
  if (status === "waiting" && more.length)
    return `Not applied yet. Policy ${joinApprovers(more)} also requires approval. Waiting for ${joinApprovers(missing)}.`
  if (verb === "urgent") {
    if (needsResubmit(after)) return "Emergency change allowed. Resubmit the request to apply it."
    return status === "waiting"
      ? "Change applied. It still needs approval."
      : `Not applied: ${outcome ?? status}`
  }
  if (needsResubmit(after)) return "Approved. The requester must resubmit the request to apply it."
  if (status === "done") return "Approved and applied"
  if (status === "waiting") return `Approved. Still waiting for ${joinApprovers(missing)}.`
  return `Approved, but not applied: ${outcome ?? status}`
}

type ChangePreview =
  | { kind: "workflow"; before: Definition; after: Definition; signers?: string[] }
  | { kind: "text"; before: string; after: string }
  | { kind: "fields"; before: Json; after: Json }
  | { kind: "gone"; before: Json }
  | { kind: "other" }

const isObject = (value: Json | undefined): value is Record<string, Json> =>
  typeof value === "object" && value !== null && !Array.isArray(value)

/** Return the current and proposed values, if they can be compared. They cannot once the call has run. */
export function previewChange({
  operation,
  request,
  before = null,
  status,
  urgent,
}: ChangeRequest): ChangePreview {
  const body = request?.body
  if (status === "done" || urgent) return { kind: "other" }
  if (["putRules", "putClusterRules"].includes(operation) && isObject(body) && typeof body.text === "string")
    return { kind: "text", before: typeof before === "string" ? before : "", after: body.text }
  if (request?.method === "DELETE" && before !== null) return { kind: "gone", before }
  if (operation === "registerWorkflow" && isObject(body) && isObject(body.workflow))
    return {
      kind: "workflow",
      before: isObject(before) ? (before as Definition) : {},
      after: body.workflow as Definition,
      // The node has already verified that these signers signed this workflow.
      ...(Array.isArray(body.signers) && body.signers.length ? { signers: body.signers.map(String) } : {}),
    }
  if (request?.method === "PUT" && isObject(before) && isObject(body)) {
    // These two fields are request options, and are not part of the stored value.
    const { if_revision: _revision, key: _key, ...after } = body
    const { if_revision: _oldRevision, key: _oldKey, ...current } = before
    return { kind: "fields", before: current, after }
  }
  return { kind: "other" }
}
