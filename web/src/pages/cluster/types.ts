/** API types and formatting helpers for cluster members and regions. */

import type { EtaRange } from "../../api"
import { sentence } from "../../format"

export interface Member {
  id: string
  address: string
  api_address: string
  role: "voter" | "worker"
  vote: "leader" | "voter" | "learner" | "standby" | "none"
  status: string
  gossip: string
  draining: boolean
  drained: boolean
  needed_for_majority: boolean
  expected_empty?: EtaRange | null
  version: string
  slots: number
  running: number | null
  queues: string[] | null
  labels: Record<string, string>
  joined_at: string
  lag_entries: number | null
  rtt_ms: number | null
  detail: string
  paused: boolean
  paused_by: string
  paused_reason: string
  certificate_expires_at?: string | null
  has_walls?: boolean | null
  why_no_walls?: string
  /**
   * The capacity for steps that declare `resources`: `cpu` in cores, `memory` in bytes, and custom resources as
   * counts.
   */
  offered?: Record<string, number> | null
  reserved?: Record<string, number> | null
  limits?: "kernel" | "watched" | null
  why_watched?: string
  region?: string
  witness?: boolean
}

export interface Drain {
  since: string | null
  by: string
  drained: boolean
  detail: string
}

export interface Region {
  /** Empty for the group of nodes that have no region. */
  name: string
  status: "up" | "partly_up" | "down" | "silent"
  nodes: number
  nodes_up: number
  voters: number | null
  voters_up: number | null
  witnesses: number | null
  leads: boolean
  home: boolean
  tasks_per_s: number | null
  round_trips: { to: string; ms: number }[]
  drain: Drain | null
}

export interface Drill {
  number: number
  region: string
  for_s: number
  by: string
  phase: "preparing" | "silent" | "returning" | "ended"
  asked_at: string
  until: string | null
  outcome: string | null
  pause_s: number | null
  not_as_before: string[]
  detail: string
}

export interface Regions {
  regions: Region[]
  leader_id: string | null
  survives_any_loss: boolean | null
  fatal: string[]
  verdict: string
  missing: string[]
  warnings: string[]
  plans: string[]
  commit_ms: number | null
  /** Newest first. */
  drills: Drill[]
  answered_in: string
}

const STATUS_LABELS = new Map([
  ["deaf", "not responding"],
  ["silent", "isolated by a drill"],
])

export const statusLabel = (status: string) => STATUS_LABELS.get(status) ?? status

/** Make a sentence of a message, which may start with a node ID or end with a shortened command. */
export const nodeSentence = (text: string) =>
  sentence(text.replace(/^(?=[0-9a-f]{16}\b)/, "node ")).replace(/…\.$/, "…")

export const regionName = (name: string) => name || "no region"

export const milliseconds = (value: number) => `${value.toFixed(value < 9.95 ? 1 : 0)} ms`

export const runningDrill = ({ drills }: Regions) => drills.find(({ phase }) => phase !== "ended")
