/** What waits for somebody's decision: changes that others have to agree to, and approvals of executions. Pure. */

import { joinApprovers, type Definition, type Json } from "../../api"
import { describeOperation } from "../../format"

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
  /** Why it was carried out before anybody had agreed. */
  urgent: string | null
  /** The cluster does not carry it out: once it is agreed to, whoever asked sends the same again. */
  send_again: boolean
  /** What the call answered when it was carried out; for whoever asked. */
  answer?: { status: number; body: Json } | null
  request?: { method: string; path: string; body: Json }
  before?: Json
  move?: LabelMove
}

/** What a call would do to a label of a workflow. */
export interface LabelMove {
  label: string
  from_version: number | null
  to_version: number | null
  before: Definition | null
  after: Definition | null
}

/** A step of an execution that whoever looks may decide. */
export interface PendingApproval {
  execution_id: string
  workflow_id: string
  step: string
  /** Its place in the loops around it. */
  path: number[]
  signal: string
  title: string | null
  at: string
  until: string | null
  /** It waits for whoever looks because somebody has asked them back. */
  may_reply?: boolean
  agreed: string[]
  /** So many have to decide yet, where several do. */
  missing: number
}

export interface ApprovalsResponse {
  decisions: ChangeRequest[]
  approvals: PendingApproval[]
}

export type ApprovalRow = (ChangeRequest | PendingApproval) & { id: string }

export const isApproval = (one: ChangeRequest | PendingApproval): one is PendingApproval =>
  "execution_id" in one

type ApprovalRef = Pick<PendingApproval, "execution_id" | "step" | "path">

export const approvalId = ({ execution_id, step, path }: ApprovalRef) =>
  JSON.stringify([execution_id, step, path])

/** The parts and the query of the address of its question. */
export const approvalRoute = ({
  execution_id,
  step,
  path,
}: ApprovalRef): [string[], Record<string, string>] => [
  ["decisions", execution_id, step],
  { path: path.join(",") },
]

/** All have agreed, and nothing happens until whoever asked sends it again. */
export const needsResubmit = ({ status, send_again }: ChangeRequest) => status === "agreed" && send_again

/** `me`: the subject of whoever looks. */
export const waitsFor = (me: string, one: ChangeRequest | PendingApproval) =>
  isApproval(one) || (one.status === "waiting" && one.may_agree) || (needsResubmit(one) && one.by === me)

/** How many decisions wait for whoever looks. */
export const countPending = ({ decisions, approvals }: ApprovalsResponse, me: string) =>
  decisions.filter((one) => waitsFor(me, one)).length + approvals.length

/** It has been done, and still lacks its agreement. */
export const isUnapprovedUrgent = ({ urgent, status }: ChangeRequest) => !!urgent && status === "waiting"

/** What waits for whoever looks stands first. */
export const rowsOf = ({ decisions, approvals }: ApprovalsResponse, me: string): ApprovalRow[] => [
  ...decisions.filter((one) => waitsFor(me, one)),
  ...approvals.map((one) => ({ ...one, id: approvalId(one) })),
  ...decisions.filter((one) => !waitsFor(me, one)),
]

/** Of the schedule, calendar, small value, class, hold or tenant that a path is about. */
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

/** `register workflow payout`, `put rules`, `put schedule nightly: workflow payout` */
export function titleOf({ operation, thing, request }: ChangeRequest): string {
  const [kind, ...name] = thing.split(" ")
  const call = `${describeOperation(operation)} ${resourceName(request?.path)}`.trim()
  if (kind === "the" || !name.length) return call
  return describeOperation(operation).includes(kind) ? `${call} ${name.join(" ")}` : `${call}: ${thing}`
}

/** The execution that a call has started, or has changed. */
export function executionOf({ answer, request }: ChangeRequest): string | undefined {
  const body = isObject(answer?.body) ? answer.body : {}
  const inPath = /^\/v1\/executions\/(\w+)\//.exec(request?.path ?? "")?.[1]
  return [body.execution_id, body.id, inPath].find(
    (id): id is string => typeof id === "string" && /^[0-9a-f]{26}$/.test(id),
  )
}

export type RequestAction = "agree" | "refuse" | "withdraw" | "urgent"

/** What came of it: `before` is the request as it was shown. */
export function describeActionResult(
  verb: RequestAction,
  before: ChangeRequest,
  after: ChangeRequest,
): string {
  const { status, waits_for: missing, outcome } = after
  if (verb === "refuse") return "Refused"
  if (verb === "withdraw") return "Withdrawn"
  const more = after.asked.slice(before.asked.length).map(({ rule }) => rule)
  if (status === "waiting" && more.length)
    return `Not done yet: rule ${joinApprovers(more)} holds it, too. It waits for ${joinApprovers(missing)}`
  if (verb === "urgent") {
    if (needsResubmit(after)) return "It may go first: send it again"
    return status === "waiting" ? "Done; the agreement is due" : `Not done: ${outcome ?? status}`
  }
  if (needsResubmit(after)) return "Agreed; it is done when whoever asked sends it again"
  if (status === "done") return "Agreed, and done"
  if (status === "waiting") return `Agreed; it still waits for ${joinApprovers(missing)}`
  return `Agreed, but not done: ${outcome ?? status}`
}

type ChangePreview =
  | { kind: "workflow"; before: Definition; after: Definition; signers?: string[] }
  | { kind: "text"; before: string; after: string }
  | { kind: "fields"; before: Json; after: Json }
  | { kind: "gone"; before: Json }
  | { kind: "other" }

const isObject = (value: Json | undefined): value is Record<string, Json> =>
  typeof value === "object" && value !== null && !Array.isArray(value)

/** What there is and what there would be, where the two can be compared: not once it is done. */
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
      // The node lets a call wait only when its signatures are theirs, and of this workflow.
      ...(Array.isArray(body.signers) && body.signers.length ? { signers: body.signers.map(String) } : {}),
    }
  if (request?.method === "PUT" && isObject(before) && isObject(body)) {
    // These two say how it is sent, and are nothing that is kept.
    const { if_revision: _revision, key: _key, ...after } = body
    const { if_revision: _oldRevision, key: _oldKey, ...current } = before
    return { kind: "fields", before: current, after }
  }
  return { kind: "other" }
}
