/** What the API says of triggers. */

import type { Json } from "../../../api"
import { count } from "../../../format"
import type { When } from "../schedules/types"

/** Of a trigger, and of each of its partitions. */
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
  /** `name==version` */
  package: string
  has_positions: boolean
  refused: number
  repeated: number
  last_error: { at: string; message: string; node: string } | null
  warnings?: string[]
  last_refused: { execution_id: string; at: string; reason: string }[]
  partitions: Partition[]
}

/** A message of a dry run. */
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

/** The one key with a dot. */
export const triggerTypeOf = (when: When) => Object.keys(when).find((key) => key.includes("."))

/** 1,200/s, 4.5/s, 3/min */
export function formatRate(per_s: number): string {
  if (per_s > 0 && per_s < 1) return `${Math.max(1, Math.round(per_s * 60))}/min`
  return `${count(per_s < 10 ? Number(per_s.toFixed(1)) : Math.round(per_s))}/s`
}
