/** API types for roles and permissions, and pure functions that describe them to users. */

import { joinApprovers, type ProblemLocation } from "../../api"
import type { Permission } from "../../session"

export const ROLES = ["guest", "viewer", "operator", "author", "admin"] as const
export type Role = (typeof ROLES)[number]

export const ROLE_OPTIONS: [Role, string][] = [
  ["guest", "guest: what rules permit, nothing else"],
  ["viewer", "viewer: look at everything that is not masked"],
  ["operator", "operator: start workflows, and operate what runs"],
  ["author", "author: change workflows and schedules, too"],
  ["admin", "admin: manage access, too"],
]

export type ResourceKind = "workflow" | "secret" | "queue" | "class"

/** The permissions that can be checked, each with its label and the resource kinds that rules can distinguish. */
export const PERMISSIONS: [Exclude<Permission, "look">, string, ResourceKind[]][] = [
  ["executions:read", "see executions", ["workflow"]],
  ["executions:start", "start workflows", ["workflow"]],
  ["executions:operate", "cancel, pause, retry and signal executions", ["workflow"]],
  ["workflows:read", "see workflows", ["workflow"]],
  ["workflows:write", "change workflows, schedules and secrets", ["workflow", "secret"]],
  ["access:manage", "manage access", []],
  ["audit:read", "read the audit log", []],
  ["data:read", "see values of a class of data", ["class"]],
  ["data:held", "see data that only a hold keeps", []],
  ["data:manage", "find, export and hold a person's data", []],
  ["data:erase", "erase a person's data", []],
  ["cluster:read", "see nodes and queues", ["queue"]],
  ["cluster:operate", "pause queues, drain nodes", ["queue"]],
  ["cluster:admin", "let nodes in, and administer the cluster", []],
]

export interface Grant {
  id: string
  who: string
  role: Role
  workflows: string[]
  until: string
  reason: string
  made_at: string
  made_by: string
  rules?: string[]
  used_at?: string | null
  suspended?: boolean
}

export interface PermissionResult {
  who: string
  answer: "yes" | "no" | "held"
  rules: string[]
  agree: string[]
  problem: string | null
  /** The action would be permitted with a login that is at most this old. */
  max_age_s?: number | null
  /** The signers that the forbidding rules name. Set if signatures would satisfy those rules. */
  signers?: string[] | null
  /** Caveats and other factors that affect the result for a step. */
  notes?: string[]
  role: string
  grants: Grant[]
}

/** Format a list of rule IDs. A rule without `@id` has an ID such as `rule 3`, so its prefix is not repeated. */
const formatRuleNames = (rules: string[]) =>
  `${rules.length > 1 ? "rules" : "rule"} ${rules.map((id) => id.replace(/^rule (?=\d)/, "")).join(", ")}`

/** Explain the result of a permission check for a step, which has no role. */
export function explainStepResult(result: PermissionResult): string {
  if (result.problem || result.rules.length) return explainResult(result)
  return result.answer === "yes" ? "No rule speaks of it." : "No rule permits it."
}

/** Explain the result of a permission check in one sentence. */
export function explainResult({
  answer,
  rules,
  agree,
  problem,
  role,
  max_age_s,
  signers,
}: PermissionResult): string {
  const named = formatRuleNames(rules)
  if (problem) return `A rule cannot be evaluated, and then nobody may: ${problem}`
  if (answer === "held") return `Once others have agreed: ${joinApprovers(agree)}, as ${named} says.`
  if (answer === "yes") return rules.length ? `Permitted by ${named}.` : `The role ${role} is enough.`
  if (typeof max_age_s === "number")
    return `Only with a fresh login, at most ${max_age_s} s old, as ${named} says.`
  if (signers)
    return `Forbidden by ${named} without a signature${signers.length ? ` (it names ${signers.join(", ")})` : ""}.`
  if (rules.length) return `Forbidden by ${named}.`
  return role
    ? `The role ${role} is not enough, and no rule permits it.`
    : "No role, and no rule that permits it."
}

export interface LineProblem {
  /** The 1-based line number, or 0 if the error applies to the whole text. */
  line: number
  message: string
}

/** Convert policy validation errors to messages with line numbers. */
export const lineProblems = (places: ProblemLocation[]): LineProblem[] =>
  places.map(({ path, message }) => {
    const line = Number(/^line (\d+)$/.exec(path)?.[1] ?? 0)
    return { line, message: line || !path ? message : `${path}: ${message}` }
  })

/** Return the start and end offsets of a line in the text. */
export function lineRange(text: string, line: number): [number, number] {
  const lines = text.split("\n")
  const start = lines.slice(0, line - 1).reduce((sum, one) => sum + one.length + 1, 0)
  return [start, start + (lines[line - 1]?.length ?? 0)]
}
