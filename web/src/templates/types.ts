/** The API types for templates. Their text comes from third-party authors, so it is never rendered as HTML. */

import { apiPath, type Definition, type Json, type Problem, type StepError, type Workflow } from "../api"
import type { Schema } from "../packages/api"
import { href } from "../route"

export type ParameterValues = Record<string, Json>

export interface TemplateRef {
  catalogue: string
  name: string
}

export interface TemplateRequirements {
  connections: { name: string; type: string }[]
  packages: string[]
  secrets: string[]
  clients: string[]
  python: string[]
  workflows: string[]
  systems: string[]
}

export interface TemplateSummary extends TemplateRef {
  title: string
  description: string
  version: string
  hash: string
  licence: string
  tags: string[]
  withdrawn: string | null
  signer: { fingerprint: string; comment: string } | null
  needs: TemplateRequirements
  ready: boolean
  /** The unmet requirements. For a connection, `name` is the connection type. */
  missing: { kind: "package" | "connection" | "python"; name: string }[]
  graph: {
    nodes: { id: string; type: string }[]
    edges: { source: string; target: string }[]
    steps_total: number
  }
}

export interface Parameter {
  name: string
  title: string
  description: string
  schema: Schema
  required: boolean
  default?: Json
  example?: Json
  /** The type of the connection that the parameter names, or `*` if it is unknown. */
  connection?: string
}

export interface Sample {
  title?: Json
  inputs?: Json
}

export type Schedule = { when: Record<string, Json> } & Record<string, Json>

export interface Template extends TemplateSummary {
  workflow: Definition
  readme: string
  parameters: Parameter[]
  samples: Record<string, Sample>
  schedule: Schedule | null
  python: Record<string, string>
}

export interface MissingDependency {
  kind: "connection" | "package" | "secret" | "python" | "workflow"
  name: string
  type: string
  why: string
}

/** The response of the `use` and `update` routes. */
export interface InstantiatedTemplate {
  id: string
  workflow: Definition
  schedule: Schedule | null
  lacks: MissingDependency[]
  unanswered: string[]
  registered: Workflow | null
}

/** One run of a step in a test run. A step in a loop has one for each iteration. */
export interface StepRun {
  id: string
  path: number[]
  status: "completed" | "failed"
  value: Json
  error: StepError | null
  attempts: number
  ports: string[]
  sampled: boolean
  cut: boolean
}

export interface SampleOutcome {
  id: string
  status: string
  passed: boolean
  final_output: Json
  error: StepError | null
  differences: { place: string; message: string }[]
  steps: StepRun[]
  steps_total: number
  /** The edges that were taken, as indexes into the workflow's `edges`. */
  edges: number[]
}

/** The template that a workflow was created from, and the current state of that template. */
export interface TemplateOrigin {
  id: string
  version: number
  origin: TemplateRef & { version: string; hash: string }
  state: "current" | "newer" | "withdrawn" | "gone"
  newest: { version: string; hash: string } | null
  withdrawn: string | null
}

export const templateApiPath = ({ catalogue, name }: TemplateRef) => apiPath("templates", catalogue, name)
export const templateHref = ({ catalogue, name }: TemplateRef) => href(["templates", catalogue, name])
export const fullName = ({ catalogue, name }: TemplateRef) => `${catalogue}/${name}`

/** Return a short description of a schedule's trigger, such as `every 5m`. */
export function describeTrigger({ when }: Schedule): string {
  const [kind = "", value] = Object.entries(when).find(([key]) => key !== "zone" && key !== "from") ?? []
  if (kind === "cron") return `cron ${value} (${when.zone ?? "UTC"})`
  return kind === "hook" ? "webhook" : typeof value === "string" ? `${kind} ${value}` : kind
}

/** Return the validation errors in an API error, by parameter name. */
export const parameterErrors = (problem: Problem | undefined): ReadonlyMap<string, string> =>
  new Map(
    (problem?.places ?? [])
      .filter(({ path }) => path.startsWith("answers."))
      .map(({ path, message }) => [path.slice("answers.".length), message]),
  )
