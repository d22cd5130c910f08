/** Who may do what, as the node says it and as people read it. Pure. */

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

/** What may be asked about: in words, and the things that rules may tell apart there. */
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
  /** A login no older than this would do. */
  max_age_s?: number | null
  /** Signatures would satisfy the rules that forbid it, which name these. */
  signers?: string[] | null
  /** Of a step: what else decides, or may surprise. */
  notes?: string[]
  role: string
  grants: Grant[]
}

/** One without an @id has the id `rule 3`, and is not called a rule twice. */
const formatRuleNames = (rules: string[]) =>
  `${rules.length > 1 ? "rules" : "rule"} ${rules.map((id) => id.replace(/^rule (?=\d)/, "")).join(", ")}`

/** The same of a step, which has no role. */
export function explainStepResult(result: PermissionResult): string {
  if (result.problem || result.rules.length) return explainResult(result)
  return result.answer === "yes" ? "No rule speaks of it." : "No rule permits it."
}

/** Why the answer is so, in a sentence. */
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
  /** From 1; 0: of the whole text. */
  line: number
  message: string
}

/** What is wrong in a text of rules, each with its line. */
export const lineProblems = (places: ProblemLocation[]): LineProblem[] =>
  places.map(({ path, message }) => {
    const line = Number(/^line (\d+)$/.exec(path)?.[1] ?? 0)
    return { line, message: line || !path ? message : `${path}: ${message}` }
  })

/** Where a line begins and ends in its text. */
export function lineRange(text: string, line: number): [number, number] {
  const lines = text.split("\n")
  const start = lines.slice(0, line - 1).reduce((sum, one) => sum + one.length + 1, 0)
  return [start, start + (lines[line - 1]?.length ?? 0)]
}
