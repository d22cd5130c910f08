/** Types and pure helpers for approval steps, their forms and their responses. */

import type { InputDeclaration, Json, ProblemLocation } from "../../api"
import { duration, ms, words } from "../../format"
import { isClass } from "../../masks/dataClasses"
import { isMask } from "../../masks/masks"

export type ApprovalField = InputDeclaration & { name: string; required_when?: string | string[] }

export interface DiscussionEntry {
  kind: "asked_back" | "replied" | "handed_on" | "escalated" | "reminded"
  by: string | null
  to: string | null
  text: string | null
  at: string
}

export interface ApprovalDetails {
  execution: string
  workflow_id: string
  step: string
  path: number[]
  signal: string
  status: "waiting" | "decided" | "timed_out" | "ended"
  title: string | null
  /** The description. A long one is a reference to a stored payload. */
  text: Json
  show: { name: string; value: Json }[]
  form: ApprovalField[]
  choices: string[] | null
  since: string
  until: string | null
  approvers: string[]
  needed: number
  decisions: { by: string; at: string; answer: Record<string, Json> }[]
  may_answer: boolean
  why_not: string | null
  may_reply: boolean
  talk: DiscussionEntry[]
  /** Whether `path` is the number of a code workflow's call, and not a loop item. */
  is_call: boolean
  has_delegated: boolean
  requested_by: string[]
}

/** A button on an approval form. */
export interface ApprovalChoice {
  port: string
  label: string
  /** The fields that this choice adds to the response. */
  says: Record<string, Json>
  look: "" | "primary" | "danger"
}

export const headingOf = ({ title, step }: { title?: string | null; step: string }) =>
  title && isMask(title, isClass) ? `Approval: ${step} ${title}` : title || `Approval: ${step}`

export const toLabel = (name: string) => words(name).replace(/^./, (first) => first.toUpperCase())

/** Return the buttons of an approval. Custom choices all have the same style, because none is recommended. */
export const choicesOf = ({ choices }: Pick<ApprovalDetails, "choices">): ApprovalChoice[] =>
  choices
    ? choices.map((port) => ({ port, label: toLabel(port), says: { choice: port }, look: "" }))
    : [
        { port: "rejected", label: "Reject", says: { approved: false }, look: "danger" },
        { port: "approved", label: "Approve", says: { approved: true }, look: "primary" },
      ]

/** Return the form's fields plus a comment field, which every response may include. */
export function fieldsOf(approval: Pick<ApprovalDetails, "form" | "choices">): ApprovalField[] {
  const comment: ApprovalField = { name: "comment", type: "string", format: "lines" }
  const form = approval.form.some(({ name }) => name === "comment")
    ? approval.form
    : [...approval.form, comment]
  return form.map((field) => {
    const ports = [field.required_when ?? []].flat()
    const labels = choicesOf(approval).flatMap(({ port, label }) => (ports.includes(port) ? [label] : []))
    const needed = labels.length ? `required for ${labels.join(" and ")}` : ""
    return {
      ...field,
      title: field.title || field.label || toLabel(field.name),
      description: [field.description, needed].filter(Boolean).join("; "),
    }
  })
}

/** Build the response payload. Empty fields are omitted, so that their defaults apply. */
export const buildResponse = (values: Record<string, Json | undefined>, { says }: ApprovalChoice): Json =>
  ({
    ...Object.fromEntries(Object.entries(values).filter(([, value]) => value !== undefined)),
    ...says,
  }) as Json

/** Return the node's validation errors for these fields as sentences, by field name. */
export function errorsByField(fields: ApprovalField[], places: ProblemLocation[]): Map<string, string> {
  const known = places.filter(({ path }) => fields.some(({ name }) => name === path))
  return new Map(known.map(({ path, message }) => [path, `This ${message}.`]))
}

/** Describe a response, such as "approved", "rejected" or "chose Voucher". */
export const verdictOf = ({ choice, approved }: Record<string, Json>) =>
  typeof choice === "string" ? `chose ${toLabel(choice)}` : approved ? "approved" : "rejected"

/** Return the confirmation for an approver. Pass the approval as it was before their response. */
export function confirmationMessage(
  { needed, decisions }: ApprovalDetails,
  { port, label, says }: ApprovalChoice,
): string {
  const left = needed - decisions.length - 1
  if (left > 0 && says.approved)
    return `Your approval was recorded. ${left} more ${left === 1 ? "is" : "are"} required.`
  if ("choice" in says) return `You chose ${label}`
  return toLabel(port)
}

/** Describe an open approval from the user's point of view. */
export const describeWait = (approval: {
  may_answer: boolean
  may_reply: boolean
  has_delegated?: boolean
}) => {
  if (approval.may_reply) return "reply needed"
  if (approval.has_delegated) return "delegated"
  return approval.may_answer ? "waiting for you" : "waiting"
}

/** Format the remaining time to the minute, such as "in 2 d 3 h". */
export function formatTimeLeft(until: string, now: number): string {
  const minutes = Math.floor((ms(until) - now) / 60_000)
  return minutes < 1 ? "in under 1 min" : `in ${duration(minutes * 60_000)}`
}

/** Format a loop path with 1-based indexes, such as "item 3" or "item 1.2". */
export const formatLoopItem = ({ path, is_call }: Pick<ApprovalDetails, "path" | "is_call">) =>
  path.length && !is_call ? `item ${path.map((at) => at + 1).join(".")}` : ""
