/** Masks: the texts that stand for marked values, `[payment, personal]` or `[payment, erased 2026-06-01]`. Pure. */

import type { Json } from "../api"
import { isLongNumber } from "../json"

export interface Mask {
  text: string
  /** Where it begins in the text around it. */
  at: number
  classes: string[]
  /** Why the right to see these is not enough; empty: it is. */
  why: string
}

/** `[info]` in a line of a log is no mask. */
export type IsClass = (name: string) => boolean

const NAME = "[a-z][a-z0-9_-]{0,31}"
const RESTRICTION = "erased \\d{4}-\\d\\d-\\d\\d|held|reason needed|no key"
const MASK = new RegExp(
  `\\[(?!(?:true|false|null)\\])(${NAME}(?:, ${NAME}){0,40}?)(?:, (${RESTRICTION}))?\\]`,
  "g",
)

export const mayHaveMasks = (text: string) => text.search(MASK) >= 0

export const masksIn = (text: string, isClass: IsClass): Mask[] =>
  [...text.matchAll(MASK)]
    .map(({ 0: text, 1: names, 2: why = "", index }) => ({
      text,
      at: index,
      classes: names.split(", "),
      why,
    }))
    .filter(({ classes }) => classes.every(isClass))

export const isMask = (value: Json | undefined, isClass: IsClass) =>
  typeof value === "string" && value.startsWith("[") && masksIn(value, isClass)[0]?.text === value

type Branch = Record<string, Json>
const isBranch = (value: Json | undefined): value is Branch =>
  typeof value === "object" && value !== null && !isLongNumber(value)

/** The parts of a value that are masks, each with its dotted name. */
export function maskedParts(value: Json | undefined, isClass: IsClass, name = ""): [string, string][] {
  if (!isBranch(value)) return isMask(value, isClass) ? [[name, value as string]] : []
  return Object.entries(value).flatMap(([key, part]) =>
    maskedParts(part, isClass, name ? `${name}.${key}` : key),
  )
}

/** Lines of a log move up, and a step fails anew: what is in such an object is the same while these fields are. */
const IDENTITY_FIELDS = [
  "id",
  "seq",
  "path",
  "attempt",
  "time",
  "at",
  "finished_at",
  "execution_id",
  "step",
  "fingerprint",
]

const identityOf = (value: Json) =>
  isBranch(value) && IDENTITY_FIELDS.some((name) => name in value)
    ? JSON.stringify(IDENTITY_FIELDS.map((name) => value[name]))
    : ""

/** Below these fields of an answer all names are users' own, and say nothing of that kind. */
const USER_DATA_FIELDS = new Set([
  "node_results",
  "final_output",
  "inputs",
  "item",
  "results",
  "value",
  "answer",
  "detail",
  "fields",
])

/** A copy of an answer. `by` gets each part with a name for its place that is the same in later answers, masked or not,
 * and gives what is to stand there; undefined to go into it. */
export function mapResponse(
  response: Json,
  replace: (part: Json, stablePath: string) => Json | undefined,
): Json {
  const walk = (part: Json, stablePath: string, isValue: boolean): Json => {
    const other = replace(part, stablePath)
    if (other !== undefined) return other
    if (!isBranch(part)) return part
    if (Array.isArray(part)) {
      const counts = new Map<string, number>()
      return part.map((item: Json) => {
        const identity = isValue ? "" : identityOf(item)
        counts.set(identity, (counts.get(identity) ?? 0) + 1)
        return walk(item, `${stablePath}\0${identity}${counts.get(identity)}`, isValue)
      })
    }
    return Object.fromEntries(
      Object.entries(part).map(([key, item]) => [
        key,
        walk(item, `${stablePath}\0${key}`, isValue || USER_DATA_FIELDS.has(key)),
      ]),
    )
  }
  return walk(response, identityOf(response), false)
}
