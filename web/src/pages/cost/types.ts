/** Response types of the `/v1/cost` routes. Amounts of money are decimal strings. */

import type { DataCompleteness } from "../analytics/types"

export interface CostLine {
  what: "used" | "rest" | "untagged" | "not_in_tables" | "idle"
  day?: string
  tenant?: string
  workflow_id?: string
  tag?: string
  step?: string
  execution_id?: string
  count?: number
  amount: string
  /** The amount, rounded up or down so that the lines add up to the total. */
  rounded: string
}

export interface CostReport {
  by: string
  /** Null if there is no price list. */
  currency: string | null
  since: string
  until: string
  kept_since: string
  as_of: string
  lines: CostLine[]
  total: { amount: string; rounded: string; idle: string | null; lost: string; meters: string }
  unpriced: {
    nodes: { labels: Record<string, string>; hours: number }[]
    classes: string[]
    meters: { name: string; units: number }[]
  }
  tables: DataCompleteness | null
}

export interface Budget {
  id: string
  tenant: string
  workflow: string | null
  period: "day" | "month"
  amount: string
  currency: string | null
  warn: number | null
  notify: string | null
  then: "hold" | "refuse" | "nothing"
  except_priority: number | null
  changed_at: string
  changed_by: string
  until: string
  spent: string | null
  state: "free" | "warned" | "used_up" | "unpriced"
  held: number
  forecast: { per_day: string; at_end: string; used_up_at: string | null; since: string } | null
  notices: { what: string; at: string; execution_id: string | null; problem: string | null }[]
}

interface MeasuredUsage {
  p99: number
  /** Whether attempts hit their limit, so that `p99` is only a lower bound. */
  is_more: boolean
}

export interface StepSize {
  workflow: string
  version: number
  step: string
  /** The requested resources, or null if the step only occupies a slot. */
  asks: Record<string, number | string> | null
  attempts: number
  attempts_lacking: number
  out_of_memory: number
  cpu: MeasuredUsage | null
  memory_bytes: MeasuredUsage | null
  verdict: "keep" | "change" | "add" | "slot" | "too_few" | "not_measured"
  line: string | null
  why: string[]
}

export interface NodeClassAdvice {
  kind: string
  nodes: number
  busy: number
  would_do: number | null
  why: string[]
}
