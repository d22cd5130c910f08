/** What the node answers about a moment of an execution, the origin of a value, and a fork that is only tried. */

import type { Execution, HistoryEvent, Json, StepError } from "../../../api"

export interface LoopIteration {
  step: string
  path: number[]
  status: string
}

/** `name` is an expression. Without `before` it had no value, without `after` it has none any more. */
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

/** The execution after the event `at`, seen from the round `path`. */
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
  /** Those nearest to `path`, of `rounds_total`. */
  rounds: LoopIteration[]
  rounds_total?: number
  changed: ValueChange[]
  changed_more?: boolean
  step_values?: StepValues
}

/** An expression, and the place from which it is seen. */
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
  /** What the line above calls it. */
  read_as?: string
  /** Steps that only passed it on. */
  via?: string[]
  /** The event of the signal, or of the edit. */
  came?: number
  /** A bound has cut `from` short. */
  more?: boolean
  /** It is unfolded at another line. */
  again?: boolean
}

export interface StepInstance {
  step: string
  path: number[]
}

export interface ForkDryRun {
  kept: (StepInstance & { stale?: string[]; given?: boolean })[]
  runs: (StepInstance & { certain?: boolean })[]
  writes_again: (StepInstance & { event: number | null; in_doubt?: boolean })[]
  /** The lists are cut, these are whole. */
  counts: { kept: number; stale: number; runs: number; writes_again: number }
}
