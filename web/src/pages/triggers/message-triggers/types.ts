/** API types for message triggers. */

import type { Json } from "../../../api"
import { count } from "../../../format"
import type { When } from "../schedules/types"

/** The status fields that a trigger shares with each of its partitions. */
export interface ConsumerStatus {
  state: keyof typeof TRIGGER_STATUS_CLASSES
  why: string
  rate_per_s: number
  behind: number | null
  messages: number
}

export interface Partition extends ConsumerStatus {
  name: string
  node: string | null
  position: string | null
}

export interface Trigger extends ConsumerStatus {
  type: string
  /** The pinned package, as `name==version`. */
  package: string
  has_positions: boolean
  refused: number
  repeated: number
  last_error: { at: string; message: string; node: string } | null
  /** The reasons why the trigger may have lost messages. */
  warnings?: string[]
  possible_loss?: { first_at: string; last_at: string } | null
  last_refused: { execution_id: string; at: string; reason: string }[]
  partitions: Partition[]
}

/** A message that a dry run has read. */
export interface PeekedMessage {
  partition: string
  position: string | null
  event: Json
  inputs: Json
  refused: string
  withheld: string
}

export const TRIGGER_STATUS_CLASSES = {
  reading: "completed",
  starting: "queued",
  held_back: "waiting",
  failing: "failed",
  no_node: "failed",
  paused: "paused",
}

export const TRIGGER_STATUS_LABELS: Record<ConsumerStatus["state"], string> = {
  reading: "reading",
  starting: "starting",
  held_back: "waiting for capacity",
  failing: "failing",
  no_node: "no eligible node",
  paused: "paused",
}

/** Return the trigger type, which is the only key in `when` that contains a dot. */
export const triggerTypeOf = (when: When) => Object.keys(when).find((key) => key.includes("."))

/** Format a rate, such as "1,200/s", "4.5/s" or "3/min". */
export function formatRate(per_s: number): string {
  if (per_s > 0 && per_s < 1) return `${Math.max(1, Math.round(per_s * 60))}/min`
  return `${count(per_s < 10 ? Number(per_s.toFixed(1)) : Math.round(per_s))}/s`
}
