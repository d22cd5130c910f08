/** The state of the form for a schedule, event trigger or message trigger. */

import type { Json, Problem } from "../../../api"
import type { TriggerKind } from "../../../triggers/useWorkflowTriggers"
import type { ScheduleDefinition, Schedule, When } from "./types"
import { triggerTypeOf } from "../message-triggers/types"

const KINDS = ["cron", "every", "at", "event"] as const
export type WhenKind = (typeof KINDS)[number] | "trigger" | "other"

export interface ScheduleDraft {
  /** The saved schedule that the draft is based on, or undefined for a new schedule. */
  base: Schedule | undefined
  /** The definition before any edits. */
  untouched: ScheduleDefinition
  name: string
  definition: ScheduleDefinition
  kind: WhenKind
  /** The values entered for each kind, so that switching between kinds loses nothing. */
  whenByKind: Partial<Record<WhenKind, When>>
}

export const kindOf = (when: When): WhenKind => {
  return KINDS.find((name) => name in when) ?? (triggerTypeOf(when) ? "trigger" : "other")
}

/** Return whether events or messages start this kind. It then has no scheduled times or related settings. */
export const isEventDriven = (kind: WhenKind) => kind === "event" || kind === "trigger"
const TIME_ONLY_FIELDS = new Set(["calendar", "on_closed", "after", "start_within", "spread"])

/** The initial values of a new trigger. */
interface Preset {
  kind?: TriggerKind
  workflow?: string
  messageType?: string
}

function initialWhen({ kind, messageType }: Preset, zone: string): When {
  if (kind === "message") return messageType ? { [messageType]: {}, zone } : { zone }
  return kind === "event" ? { event: "", zone } : { cron: "0 2 * * *", zone }
}

export function createDraft(base: Schedule | undefined, zone: string, preset: Preset = {}): ScheduleDraft {
  const { name, definition } = base ?? {
    name: preset.workflow ? `${preset.workflow}-${preset.kind}` : "",
    definition: { workflow: preset.workflow ?? "", when: initialWhen(preset, zone) },
  }
  const kind: WhenKind = preset.kind === "message" ? "trigger" : kindOf(definition.when)
  const draft = {
    base,
    untouched: definition,
    name,
    definition,
    kind,
    whenByKind: { [kind]: definition.when },
  }
  return { ...draft, untouched: definitionOf(draft) }
}

/** Return the `when` of the selected kind. */
export const whenOfDraft = ({ kind, whenByKind }: ScheduleDraft): When => whenByKind[kind] ?? {}

const isEmpty = (value: Json | undefined) =>
  value === undefined ||
  value === null ||
  value === "" ||
  (typeof value === "object" && !Object.keys(value).length)

/** Return the definition to send, without empty or inapplicable fields. */
export function definitionOf(draft: ScheduleDraft): ScheduleDefinition {
  const { definition } = draft
  const isLeftOut = (name: string) =>
    (isEventDriven(draft.kind) && TIME_ONLY_FIELDS.has(name)) ||
    (name === "on_closed" && !definition.calendar)
  const given = Object.entries({ ...definition, when: whenOfDraft(draft) })
  return Object.fromEntries(
    given.filter(([name, value]) => !isEmpty(value) && !isLeftOut(name)),
  ) as ScheduleDefinition
}

const isSame = (one: Json | undefined, other: Json | undefined) =>
  JSON.stringify(one) === JSON.stringify(other)

export const isChanged = (draft: ScheduleDraft) =>
  draft.name !== (draft.base?.name ?? "") || changedFields(draft.untouched, definitionOf(draft)).length > 0

/** Return the names of the fields that differ. */
export const changedFields = (before: ScheduleDefinition, after: ScheduleDefinition): string[] =>
  [...new Set([...Object.keys(before), ...Object.keys(after)])].filter(
    (name) => !isSame(before[name], after[name]),
  )

/** Apply the draft's edits on top of a revision that someone else saved. Unedited fields take the new values. */
export function rebaseDraft(draft: ScheduleDraft, latest: Schedule): ScheduleDraft {
  const mine = definitionOf(draft)
  const own = changedFields(draft.untouched, mine)
  const definition = {
    ...latest.definition,
    ...Object.fromEntries(own.map((name) => [name, mine[name]])),
  } as ScheduleDefinition
  const merged = { ...draft, base: latest, untouched: latest.definition, definition }
  if (own.includes("when")) return merged
  const kind = kindOf(definition.when)
  return { ...merged, kind, whenByKind: { ...draft.whenByKind, [kind]: definition.when } }
}

/** Map field paths to the node's validation errors, which look like `when.cron: has no third field`. */
export function problemsByField({ message, places }: Problem): Map<string, string> {
  const found = new Map<string, string>()
  const add = (path: string, text: string) => {
    const [field] = path.split("[")
    if (!found.has(field)) found.set(field, text)
  }
  for (const { path, message } of places ?? [])
    add(path, message.replace(`${path}: `, "").replace(`${path} `, ""))
  const [, path, text] = /^([a-z_]+(?:\.[\w-]+)*(?:\[\d+\])?): (.*)$/s.exec(message) ?? []
  if (path) add(path, text)
  return found
}
