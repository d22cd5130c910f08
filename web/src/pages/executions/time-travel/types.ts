/** API types for time travel, value lineage and fork dry runs. */

import type { Execution, HistoryEvent, Json, StepError } from "../../../api"

export interface LoopIteration {
  step: string
  path: number[]
  status: string
}

/** A change to the value of the expression `name`. `before` is absent for a new value, and `after` for a removed one. */
export interface ValueChange {
  name: string
  path: number[]
  before?: Json
  after?: Json
}

export interface StepValues {
  step: string
  path: number[]
  got: { name: string; value: Json }[]
  gave?: Json
  error?: StepError
  edited?: boolean
}

/** The execution's state after event `at`, as seen from the loop iteration `path`. */
export interface StateAtEvent extends Execution {
  at: number
  event: HistoryEvent
  events: number
  last_event: number
  exact_until: number | null
  path: number[]
  item: Json
  inputs: Json
  variables: Record<string, Json>
  state?: Record<string, Json>
  unknown?: string[]
  signals: Record<string, Json[]>
  /** The iterations nearest to `path`. There are `rounds_total` in all. */
  rounds: LoopIteration[]
  rounds_total?: number
  changed: ValueChange[]
  changed_more?: boolean
  step_values?: StepValues
  iterations?: { results: (StepInstance & { result: Json })[]; total: number }
}

/** An expression to trace, with the event, iteration and step at which it is evaluated. */
export interface LineageQuery {
  execution: string
  expression: string
  at: number
  path: number[]
  step?: string
}

export interface LineageNode {
  name: string
  value?: Json
  kind: string
  text: string
  execution: string
  step: string | null
  path: number[]
  event: number
  from: LineageNode[]
  /** The name by which the parent in the tree refers to this value. */
  read_as?: string
  /** The steps that passed the value on unchanged. */
  via?: string[]
  /** The event of the signal or edit that supplied the value. */
  came?: number
  /** Whether a limit truncated `from`. */
  more?: boolean
  /** Whether this value is already expanded elsewhere in the tree. */
  again?: boolean
}

export interface StepInstance {
  step: string
  path: number[]
}

export interface ForkDryRun {
  kept: (StepInstance & { stale?: string[]; given?: boolean })[]
  runs: (StepInstance & { certain?: boolean; expected?: boolean })[]
  writes_again: (StepInstance & { event: number | null; in_doubt?: boolean })[]
  /** The full counts, because the lists may be truncated. */
  counts: { kept: number; stale: number; runs: number; writes_again: number }
  /** A line about the reused results, one about the steps to run, and then any notes. */
  lines: string[]
}
