/** Response types of the `/v1/analytics` routes. Shares are fractions from 0 to 1. */

import type { Json } from "../../api"

export interface DataCompleteness {
  complete_until: string
  gaps: { since: string; until: string; why: string; text: string; partition?: string }[]
  /** Only SQL queries and exports have this field. */
  withheld?: { workflow: string; name: string; executions: number; text: string }[]
}

export interface WorkflowActivity {
  workflow: string
  executions: number
  since: string
  until: string
}

export interface ExecutionGroup {
  version: number | null
  since: string | null
  until: string | null
  executions: number
}

export const TIME_KIND_LABELS = {
  queued: "waiting for a worker",
  limited: "waiting for a limit",
  waited: "waiting for a timer or signal",
  ran: "running",
  retried: "retrying",
}
export type TimeKind = keyof typeof TIME_KIND_LABELS
export const TIME_KINDS = Object.keys(TIME_KIND_LABELS) as TimeKind[]

export type SecondsByKind = Record<`${TimeKind}_s`, number>

export interface TimeSpent extends SecondsByKind {
  mean_s: number
  share: number
}

export interface TimeResponse extends ExecutionGroup, DataCompleteness {
  failed: number
  mean_s: number | null
  median_s: number | null
  p95_s: number | null
  kinds: { kind: TimeKind; mean_s: number; share: number }[]
  steps: (TimeSpent & { step: string; attempts: number; failures: number; critical_share: number })[]
  outside_steps: TimeSpent
  part_s: number
  series: (SecondsByKind & {
    since: string
    executions: number
    failed: number
    mean_s: number | null
    p95_s: number | null
  })[]
  slowest: { id: string; duration_s: number; status: string; ended_at: string }[]
  sampled: { text: string } | null
}

export interface PathVariant {
  steps: string[]
  loops: { step: string; min: number; max: number }[]
  executions: number
  share: number
  failed: number
  median_s: number
  p95_s: number
  example: string
}

export interface PathStepStats {
  step: string
  executions: number
  share: number
  attempts: number
  failures: number
  mean_s: number
}

/** Counts how often `target` directly followed `source`. Null stands for the start or end of a case. */
export interface DirectlyFollows {
  source: string | null
  target: string | null
  count: number
}

export interface PathsResponse extends ExecutionGroup, DataCompleteness {
  workflow: string
  versions: { version: number | null; executions: number }[]
  variants: PathVariant[]
  rare: { variants: number; executions: number; share: number; failed: number; mean_s: number | null }
  steps: PathStepStats[]
  pairs: { a: string; b: string; executions: number }[]
  follows: DirectlyFollows[]
  is_graph_whole: boolean
  are_quantiles_exact: boolean
}

export interface Difference {
  a: number | null
  b: number | null
  difference: number | null
  low: number | null
  high: number | null
  verdict: "higher" | "lower" | "no_difference" | "too_few"
  text: string
}

export interface StepComparison {
  step: string
  attempts_a: number
  attempts_b: number
  time_per_attempt_s: Difference
  attempts_per_execution: Difference
  slower_s: number
  mix_s: number
}

export interface ComparisonResponse extends DataCompleteness {
  workflow: string
  a: ExecutionGroup
  b: ExecutionGroup
  confidence: number
  mean_s: Difference
  median_s: Difference
  failure_rate: Difference
  kinds: { kind: TimeKind; mean_s: Difference }[]
  steps: StepComparison[]
  split: { slower: Difference; mix: Difference; other_steps_s: number; outside_steps_s: number } | null
}

export interface Anomaly {
  workflow: string
  step: string
  measure: "time" | "failures"
  since: string
  until: string
  hour: string
  attempts: number
  value: number
  before: { hour: string; value: number; attempts: number }[]
  slowest: { id: string; took_s: number }[]
  release: { version: number; previous: number; at: string } | null
  text: string
}

export interface AnomaliesResponse extends DataCompleteness {
  since: string
  until: string
  anomalies: Anomaly[]
  found: number
  hours_judged: number
  hours_without_past: number
}

export interface BurnWindow {
  window: string
  executions: number
  missed: number
  rate: number
}

export interface Slo {
  name: string
  workflow: string
  within_s: number | null
  share: number
  over_s: number
  notify: string | null
  changed_at: string
  changed_by: string
  burning: boolean
  standing: {
    executions: number
    met: number
    missed: number
    failed: number
    slow: number
    late: number
    share: number | null
    budget_left: number
    burns: { short: BurnWindow; long: BurnWindow; threshold: number; burning: boolean }[]
  }
  breach: { since: string; until: string | null; execution_id: string | null; problem: string | null } | null
}

export interface SavedQuery {
  name: string
  sql: string
  about: string
}

export interface Panel {
  title: string
  query: string | null
  sql: string | null
  show: "table" | "bars" | "lines" | "number"
}

export interface Dashboard {
  name: string
  title: string
  panels: Panel[]
}

export interface Column {
  name: string
  type: string
}

export interface ResultSet {
  columns: Column[]
  rows: Json[][]
}

export type SqlResponse = ResultSet & DataCompleteness

export interface TableSchema {
  name: string
  about: string
  columns: (Column & { about: string })[]
}

/** Input attributes that validate the name of a saved query or dashboard. */
export const NAME_VALIDATION = {
  pattern: "[A-Za-z0-9][A-Za-z0-9._\\-]{0,99}",
  title: "Use letters, digits, periods, underscores and hyphens",
}
