/** What the API says of schedules. Its times are on the clocks of the schedule, with their offset. */

import type { Json } from "../../../api"
import type { Trigger } from "../message-triggers/types"

export interface ScheduledTime {
  time: string
  starts_at?: string
  closed?: string
  moved?: string
  note?: string
}

/** What became of a due time, or of `count` in a row that say the same. */
export interface ScheduleLogEntry {
  what: "started" | "skipped" | "missed" | "refused"
  time: string
  until?: string
  count?: number
  reason?: string
  execution_id?: string
  since?: string
  status?: string | null
  ended_at?: string | null
  backfill?: string
  by?: string
  delivery?: string
}

export type When = Record<string, Json>

/** What somebody has written; the node knows more fields than the form. */
export interface ScheduleDefinition {
  workflow: string
  /** A number or a label; without one, what is live. */
  version?: number | string | null
  when: When
  inputs?: Record<string, Json>
  calendar?: string | null
  after?: string[]
  [other: string]: Json | undefined
}

/** `order`, `order@staging`, `order@8` */
export const targetWorkflow = ({ workflow, version }: ScheduleDefinition) =>
  version ? `${workflow}@${version}` : workflow

export interface Schedule {
  name: string
  definition: ScheduleDefinition
  in_words: string // when it is due
  revision: number
  changed_at: string
  changed_by: string
  next: ScheduledTime[]
  paused: { since: string; by: string; reason: string } | null
  last_run: ScheduleLogEntry | null
  last_without_run: ScheduleLogEntry | null
  failures: number
  running: string[]
  waiting: number
  backlog: number // The number of waiting runs that a pause has delayed.
  at_risk: string
  trigger?: Trigger
  address?: string // of its hook, for those who may write it
}

/** Returns a sentence that says what happens to new work while the schedule is paused. */
export function pauseEffect({ trigger, definition: { when } }: Schedule): string {
  if (trigger) return "No messages are read until it is resumed."
  if (when.answer) return "Deliveries are rejected with status 503 until it is resumed."
  if (when.hook || when.event)
    return `${when.hook ? "Deliveries" : "Events"} are stored, and run in order when it is resumed.`
  return "Scheduled times are skipped until it is resumed."
}

export interface Backfill {
  id: string | null
  from: string
  to: string
  max: number
  again: boolean
  status: "planned" | "running" | "paused" | "done" | "cancelled"
  by: string
  created_at: string | null
  planned: number
  left_out: number
  started: number
  completed: number
  failed: number
  times?: string[]
}

/** On whose clocks its times are. */
export const zoneOf = ({ definition: { when } }: Schedule) =>
  typeof when.zone === "string" ? when.zone : "UTC"

/** What a run, or a due time without one, looks like: the words that marks of status know. */
export type Outcome =
  | "completed"
  | "failed"
  | "cancelled"
  | "running"
  | "queued" // it waits for its turn, or for other schedules
  | "skipped"
  | "missed"
  | "refused" // what a hook was sent
  | "due" // to come
  | "left_out" // to come, and will be skipped

export const OUTCOME_LABELS: Record<Outcome, string> = {
  completed: "completed",
  failed: "failed",
  cancelled: "cancelled",
  running: "under way",
  queued: "waiting",
  skipped: "skipped",
  missed: "missed",
  refused: "refused",
  due: "to come",
  left_out: "will be skipped",
}

const RUNNING_MAX = 10 // the node names no more
/** `running`: executions of its schedule that have begun. */
export function outcomeOf({ what, status, execution_id: id }: ScheduleLogEntry, running: string[]): Outcome {
  if (what !== "started") return what
  if (!status) return running.length >= RUNNING_MAX || running.includes(id!) ? "running" : "queued"
  return status === "completed" || status === "failed" ? status : "cancelled"
}
