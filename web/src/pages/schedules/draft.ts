/** A schedule that somebody is writing. It outlives a look at another page. */

import type { Json, Problem } from "../../api"
import type { Definition, Schedule, When } from "./shapes"
import { triggerIn } from "./triggers/shapes"

const KINDS = ["cron", "every", "at", "event", "hook"] as const
export type Kind = (typeof KINDS)[number] | "trigger" | "other"

export interface Draft {
  /** What was there when it was begun; of a new one there is nothing. */
  base: Schedule | undefined
  /** What would be sent if nothing had been typed. */
  untouched: Definition
  name: string
  definition: Definition
  kind: Kind
  /** What was written for each kind: a look at another one loses nothing. */
  whens: Partial<Record<Kind, When>>
}

export const kindOf = (when: When): Kind => {
  return KINDS.find((name) => name in when) ?? (triggerIn(when) ? "trigger" : "other")
}

/** What is sent starts these; they have no due times, and nothing that goes with those. */
export const isSent = (kind: Kind) => kind === "event" || kind === "hook" || kind === "trigger"
const OF_TIMES = new Set(["calendar", "on_closed", "after", "start_within", "spread"])

export function begun(base: Schedule | undefined, zone: string, trigger?: string | null): Draft {
  const { name, definition } = base ?? {
    name: "",
    definition: { workflow: "", when: trigger ? { [trigger]: {}, zone } : { cron: "0 2 * * *", zone } },
  }
  const kind = kindOf(definition.when)
  const draft = { base, untouched: definition, name, definition, kind, whens: { [kind]: definition.when } }
  return { ...draft, untouched: definitionOf(draft) }
}

/** With what belongs to its kind only. */
export const whenOfDraft = ({ kind, whens }: Draft): When => whens[kind] ?? {}

const isEmpty = (value: Json | undefined) =>
  value === undefined ||
  value === null ||
  value === "" ||
  (typeof value === "object" && !Object.keys(value).length)

/** What is sent: fields that were left empty are not in it. */
export function definitionOf(draft: Draft): Definition {
  const { definition } = draft
  const isLeftOut = (name: string) =>
    (isSent(draft.kind) && OF_TIMES.has(name)) || (name === "on_closed" && !definition.calendar)
  const given = Object.entries({ ...definition, when: whenOfDraft(draft) })
  return Object.fromEntries(
    given.filter(([name, value]) => !isEmpty(value) && !isLeftOut(name)),
  ) as Definition
}

const isSame = (one: Json | undefined, other: Json | undefined) =>
  JSON.stringify(one) === JSON.stringify(other)

export const isChanged = (draft: Draft) =>
  draft.name !== (draft.base?.name ?? "") || changedIn(draft.untouched, definitionOf(draft)).length > 0

/** Names of the fields that differ. */
export const changedIn = (before: Definition, after: Definition): string[] =>
  [...new Set([...Object.keys(before), ...Object.keys(after)])].filter(
    (name) => !isSame(before[name], after[name]),
  )

/** The draft on top of what somebody else has saved meanwhile: what its writer has not touched is as they have it. */
export function rebased(draft: Draft, latest: Schedule): Draft {
  const mine = definitionOf(draft)
  const own = changedIn(draft.untouched, mine)
  const definition = {
    ...latest.definition,
    ...Object.fromEntries(own.map((name) => [name, mine[name]])),
  } as Definition
  const merged = { ...draft, base: latest, untouched: latest.definition, definition }
  if (own.includes("when")) return merged
  const kind = kindOf(definition.when)
  return { ...merged, kind, whens: { ...draft.whens, [kind]: definition.when } }
}

/** What the node refuses, by the field that it is about: `when.cron: has no third field`. */
export function problemsOf({ message, places }: Problem): Map<string, string> {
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

const drafts = new Map<string, Draft>()
const keyOf = ({ base }: Draft) => base?.name ?? ""

export const kept = (base: Schedule | undefined) => drafts.get(base?.name ?? "")
export const forget = (draft: Draft) => drafts.delete(keyOf(draft))
export function keep(draft: Draft) {
  if (isChanged(draft)) drafts.set(keyOf(draft), draft)
  else forget(draft)
}
export const isAnyKept = () => drafts.size > 0
