/** API types for a workflow's optimizer suggestions. */

import type { Definition, Json } from "../../../api"

export interface Evidence {
  text: string
  /** The workflow version whose executions were analyzed. */
  version: number
  sql: string
  columns: string[]
  rows: Json[][]
}

export interface Suggestion {
  number: number
  kind: string
  /** `waiting` means that it is queued after another suggestion. */
  state: "open" | "waiting" | "trying"
  title: string
  promise: { text: string }
  evidence: Evidence
  assumes: string[]
  could_differ: string[]
  costs: string[]
  /** The reason that automatic mode skips this suggestion. */
  needs_person: string | null
  found_at: string
}

export interface SuggestionDetails extends Suggestion {
  version: number
  before: Definition
  after: Definition
}

export interface Experiment {
  numbers: number[]
  waiting: number[]
  from_version: number
  /** 0 until the release has started. */
  to_version: number
  started_at: string
  /** Empty if automatic mode started it. */
  started_by: string
  gives_up_at: string
  share: number
  waits_for: string
}

export interface SuggestionOutcome {
  number: number
  kind: string
  title: string
  outcome: string
  text: string
  promised: string
  version: number | null
  at: string
  by: string
}

export interface SuggestionKindStats {
  kind: string
  tried: number
  kept: number
  is_hidden: boolean
}

export interface OptimizerState {
  id: string
  version: number
  /** The reason that the cluster cannot make suggestions. */
  missing: string | null
  looked_at: string | null
  is_stale: boolean
  executions: number
  executions_min: number
  problems: string[]
  auto: {
    on: boolean
    by: string
    /** The reason that automatic mode cannot be enabled. */
    refused: string | null
    /** The reason that the cluster disabled automatic mode. */
    ended: string | null
    /** The reason that automatic mode is enabled but idle. */
    hindered: string | null
    until: string | null
  }
  suggestions: Suggestion[]
  trying: Experiment | null
  outcomes: SuggestionOutcome[]
  kinds: SuggestionKindStats[]
}

export interface ExperimentPlan {
  rounds: number[][]
  steps: number[]
  every_s: number
  executions_a_day: number
  /** The minimum duration, or null if the workflow has no recent executions. */
  takes_s: number | null
  gives_up_after_s: number
  warnings: string[]
}
