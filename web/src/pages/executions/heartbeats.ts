/** Selects and describes the heartbeats of running steps. */

import type { Heartbeat, Step } from "../../api"
import { formatTime } from "../../format"
import { keyOf } from "./replay"
import { isWithin } from "./time-travel/navigation"

const SUMMARY_CHARS_MAX = 80

export type IterationHeartbeat = Heartbeat & { key: string }

/** Return the heartbeats of a step's running attempts, within one loop iteration or call if `path` is given. */
export const heartbeatsOf = (steps: Step[] = [], step: string, path: number[] = []): IterationHeartbeat[] =>
  steps.flatMap((one) =>
    one.heartbeat && one.id === step && isWithin(one.path, path)
      ? { ...one.heartbeat, key: keyOf(one.id, one.path) }
      : [],
  )

/** Describe a heartbeat on one line. */
export function describeHeartbeat({ at, details }: Heartbeat): string {
  const text = details === null ? "" : `: ${JSON.stringify(details)}`
  const shown = text.length > SUMMARY_CHARS_MAX ? `${text.slice(0, SUMMARY_CHARS_MAX)}…` : text
  return `Heartbeat at ${formatTime(at)}${shown}`
}
