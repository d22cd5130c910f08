/** Types and pure helpers for a workflow's labels and canary releases. */

import { apiPath, type Workflow } from "../api"

export const LIVE = "live"

export interface Label {
  name: string
  /** The version that the label points to. During a release, this is the old version. */
  version: number
  /** The version that a rollback would restore. */
  before: number | null
}

export interface CanaryMetrics {
  version: number
  judged: number
  bad: number
  failed: number
  dead_letters: number
  terminated: number
  slow: number
  /** The number of starts rejected for inputs that the other version would have accepted. */
  refused: number
  under_way: number
  /** The number of analyzed executions that predate the release. */
  earlier: number
  interval: [low: number, high: number]
}

export interface Release {
  name: string
  label: string
  status: "running" | "held" | "completed" | "turned_back" | "rolled_back" | "expired" | "gave_way"
  steps: number[]
  step: number
  share: number
  every_s: number
  min: number
  by_key: string | null
  started_at: string
  started_by: string
  reason: string
  next_at: string | null
  ended_at: string | null
  slow_after_s: number | null
  waits_for: string
  outcome: string
  old: CanaryMetrics
  new: CanaryMetrics
}

export interface LabelMove {
  number: number
  label: string
  action: string
  from_version: number | null
  to_version: number | null
  share: number
  at: string
  /** Empty if the cluster moved the label automatically. */
  by: string
  reason: string
}

export interface Labels {
  id: string
  newest_version: number
  labels: Label[]
  /** The running release, or else the most recent one. */
  release: Release | null
  /** Newest first. */
  moves: LabelMove[]
}

/** Return the API path of a version. `pin` is a number or a label, and defaults to the live version. */
export const versionUrl = (id: string, pin?: string | number | null) =>
  apiPath("workflows", id) + (pin ? `?version=${encodeURIComponent(pin)}` : "")

/** Convert the text of a field or URL to a version number, a label, or undefined for the live version. */
export const pinOf = (text: string) =>
  /^\d+$/.test(text) ? Number(text) : text === LIVE ? undefined : text || undefined

export const labelOf = ({ labels }: Labels, name = LIVE) => labels.find((one) => one.name === name)

/** Return the unfinished release, if there is one. With `label`, return it only if it is for that label. */
export const runningRelease = ({ release }: Labels, label?: string) =>
  release && !release.ended_at && (!label || release.label === label) ? release : undefined

/** Return the `if_version` precondition, which makes a move fail if the label has moved since it was shown. */
export const expectedVersion = (known: Labels, label: string) =>
  runningRelease(known, label)?.new.version ?? labelOf(known, label)?.version ?? 0

/** Return the versions that are or were live, as far back as the label history is retained. */
export const everLive = (known: Labels) =>
  known.moves
    .filter(({ label }) => label === LIVE)
    .flatMap(({ from_version, to_version }) => [from_version, to_version])
    .concat(labelOf(known)?.version ?? null)
    .filter((version) => version !== null)

export type VersionStatus = "live" | "being released" | "staged" | "rolled back"

/** Return a version's status, or undefined if it has been superseded. */
export function versionStatusOf(
  known: Labels,
  { version, turned_back }: Workflow,
): VersionStatus | undefined {
  const live = labelOf(known)?.version ?? 0
  if (version === runningRelease(known, LIVE)?.new.version) return "being released"
  if (version === live) return "live"
  if (turned_back) return "rolled back"
  return version > live && !everLive(known).includes(version) ? "staged" : undefined
}

/** Format a percentage, such as "33.3 %". Values close to 0 or 100 get more decimals. */
export function percent(value: number): string {
  const rounded = Number(value.toFixed(1))
  return `${rounded % 100 ? rounded : Number(value.toFixed(3))}\u00a0%`
}

/** Describe a label's target: "version 7", or "version 7 (version 8 at 5 %)". */
export function describeLabelTarget(known: Labels, { name, version }: Label): string {
  const release = runningRelease(known, name)
  if (!release) return `version ${version}`
  if (release.share === 100) return `version ${release.new.version} (monitoring)`
  return `version ${version} (version ${release.new.version} at ${percent(release.share)})`
}

export function describeLabelMove({ action, from_version: from, to_version: to, share }: LabelMove): string {
  const transition = from ? `from version ${from} to ${to}` : `to version ${to}`
  const moved = `${from ? "moved" : "set"} ${transition}`
  const descriptions: Record<string, string> = {
    register: `${moved} on save`,
    apply: `${moved} by applying a file`,
    label: moved,
    unlabel: `removed from version ${from}`,
    release: from ? `release of version ${to} started at ${percent(share)}` : moved,
    grow: `release of version ${to} advanced to ${percent(share)}`,
    hold: `release of version ${to} paused at ${percent(share)}`,
    resume: `release of version ${to} resumed at ${percent(share)}`,
    complete: `release of version ${to} completed`,
    rollback: `rolled back ${transition}`,
    turn_back: `rolled back automatically ${transition}`,
    expire: `${moved}, because the release expired`,
    give_way: `${moved}, because the release was superseded`,
  }
  return descriptions[action] ?? `${action} ${transition}`
}

/** Parse "5%, 25%" as `[5, 25, 100]`. Throws unless the percentages increase and are at most 100. */
export function parseReleaseSteps(text: string): number[] {
  const steps = text
    .split(/[\s,;%]+/)
    .filter(Boolean)
    .map(Number)
  if (steps.some((share, index) => !(share > (steps[index - 1] ?? 0) && share <= 100)))
    throw new Error("Enter the stages as increasing percentages up to 100, such as 5, 25, 100.")
  return steps.at(-1) === 100 ? steps : [...steps, 100]
}

const SECONDS: Record<string, number> = { s: 1, m: 60, h: 3600, d: 86_400 }

/** Parse a duration such as "15m" or "1h 30m" into seconds. Throws if it is invalid. */
export function parseIntervalSeconds(text: string): number {
  const part = /(\d+(?:\.\d+)?) *(s|min|m|h|d)/g
  const seconds = [...text.matchAll(part)].reduce((sum, [, size, unit]) => sum + +size * SECONDS[unit[0]], 0)
  if (!seconds || text.replace(part, "").trim())
    throw new Error("Enter the duration with a unit, such as 90s, 15m, 2h or 1d.")
  return seconds
}
