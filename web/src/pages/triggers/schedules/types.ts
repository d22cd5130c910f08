/** API types for schedules. Timestamps are in the schedule's time zone, and include the UTC offset. */

import type { Json } from "../../../api"
import type { Trigger } from "../message-triggers/types"

export interface ScheduledTime {
  time: string
  starts_at?: string
  closed?: string
  moved?: string
  note?: string
}

/** The outcome of one scheduled time, or of `count` consecutive times with the same outcome. */
export interface ScheduleLogEntry {
  what: "started" | "skipped" | "missed" | "refused" | "joined" | "signalled"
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

/** A schedule as its author wrote it. The node supports more fields than the form shows. */
export interface ScheduleDefinition {
  workflow: string
  /** A version number or label. The default is the live version. */
  version?: number | string | null
  when: When
  inputs?: Record<string, Json>
  calendar?: string | null
  after?: string[]
  [other: string]: Json | undefined
}

/** Return the workflow that a schedule starts, such as `order`, `order@staging` or `order@8`. */
export const targetWorkflow = ({ workflow, version }: Pick<ScheduleDefinition, "workflow" | "version">) =>
  version ? `${workflow}@${version}` : workflow

export interface Schedule {
  name: string
  definition: ScheduleDefinition
  in_words: string // a readable description of `when`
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
}

/** Return a sentence that says what happens to new work while the schedule is paused. */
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

/** Return the schedule's time zone. */
export const zoneOf = ({ definition: { when } }: Pick<Schedule, "definition">) =>
  typeof when.zone === "string" ? when.zone : "UTC"

/** The displayed state of a run, or of a scheduled time without a run. The values match the status badge classes. */
export type Outcome =
  | "completed"
  | "failed"
  | "cancelled"
  | "running"
  | "queued" // waiting for the concurrency limit, or for other schedules
  | "skipped"
  | "missed"
  | "refused" // a rejected webhook delivery
  | "joined" // an existing execution received the start
  | "signalled"
  | "due" // upcoming
  | "left_out" // upcoming, but will be skipped

export const OUTCOME_LABELS: Record<Outcome, string> = {
  completed: "completed",
  failed: "failed",
  cancelled: "cancelled",
  running: "running",
  queued: "queued",
  skipped: "skipped",
  missed: "missed",
  refused: "rejected",
  joined: "joined",
  signalled: "signalled",
  due: "upcoming",
  left_out: "will be skipped",
}

const RUNNING_MAX = 10 // the node lists at most this many running executions
/** Return the outcome of a log entry. `running` lists the IDs of the schedule's running executions. */
export function outcomeOf({ what, status, execution_id: id }: ScheduleLogEntry, running: string[]): Outcome {
  if (what !== "started") return what
  if (!status) return running.length >= RUNNING_MAX || running.includes(id!) ? "running" : "queued"
  return status === "completed" || status === "failed" ? status : "cancelled"
}
