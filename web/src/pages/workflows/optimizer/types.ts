/** What the node says about the suggestions of a workflow. */

import type { Definition, Json } from "../../../api"

export interface Evidence {
  text: string
  /** Whose executions it is of. */
  version: number
  sql: string
  columns: string[]
  rows: Json[][]
}

export interface Suggestion {
  number: number
  kind: string
  /** `waiting`: to be tried after another. */
  state: "open" | "waiting" | "trying"
  title: string
  promise: { text: string }
  evidence: Evidence
  assumes: string[]
  could_differ: string[]
  costs: string[]
  /** Why `auto` leaves it out. */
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
  /** 0: its release has not begun. */
  to_version: number
  started_at: string
  /** Empty: `auto`. */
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
  /** Why the cluster cannot suggest anything. */
  missing: string | null
  looked_at: string | null
  is_stale: boolean
  executions: number
  executions_min: number
  problems: string[]
  auto: {
    on: boolean
    by: string
    /** Why it cannot be switched on. */
    refused: string | null
    /** Why it has gone off by itself. */
    ended: string | null
    /** Why it is on, and does nothing. */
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
  /** At least. Null: nothing starts the workflow. */
  takes_s: number | null
  gives_up_after_s: number
  warnings: string[]
}
