/** What the API says of templates. Their texts are their authors', and are only ever shown as text. */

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
  /** Of a connection `name` is its type. */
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
  /** The type of the connection that it names; `*`: not known. */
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

/** Of `use` and `update`. */
export interface InstantiatedTemplate {
  id: string
  workflow: Definition
  schedule: Schedule | null
  lacks: MissingDependency[]
  unanswered: string[]
  registered: Workflow | null
}

/** One step in one round of a trial. */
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
  /** Places in the workflow's `edges`. */
  edges: number[]
}

/** What a workflow is made from, and what has become of that. */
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

/** `0 6 * * *`, `every 5m`, `kafka.messages` */
export function describeTrigger({ when }: Schedule): string {
  const [kind = "", value] = Object.entries(when).find(([key]) => key !== "zone" && key !== "from") ?? []
  return kind === "hook" ? "a web hook" : typeof value === "string" ? `${kind} ${value}` : kind
}

/** What a refusal says against answers, by the names of their parameters. */
export const parameterErrors = (problem: Problem | undefined): ReadonlyMap<string, string> =>
  new Map(
    (problem?.places ?? [])
      .filter(({ path }) => path.startsWith("answers."))
      .map(({ path, message }) => [path.slice("answers.".length), message]),
  )
