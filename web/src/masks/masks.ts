/**
 * Pure functions for masks: the placeholders for classified values, such as `[payment, personal]` or
 * `[payment, erased 2026-06-01]`.
 */

import type { Json } from "../api"
import { isLongNumber } from "../json"

export interface Mask {
  text: string
  /** The mask's offset in the surrounding text. */
  at: number
  classes: string[]
  /** The reason that permission to read these data classes is not enough to reveal the value. Empty if it is enough. */
  why: string
}

/** Checks whether a name is a data class, so that `[info]` in a log line is not mistaken for a mask. */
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

/** Return the masks nested in a value, as pairs of dotted path and mask. */
export function maskedParts(value: Json | undefined, isClass: IsClass, name = ""): [string, string][] {
  if (!isBranch(value)) return isMask(value, isClass) ? [[name, value as string]] : []
  return Object.entries(value).flatMap(([key, part]) =>
    maskedParts(part, isClass, name ? `${name}.${key}` : key),
  )
}

/**
 * The fields that identify an object across responses. Its position does not, because log lines shift and a step can
 * fail again.
 */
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

/** Response fields that contain user data. Keys inside them are never treated as identity fields. */
const USER_DATA_FIELDS = new Set([
  "node_results",
  "final_output",
  "inputs",
  "item",
  "results",
  "value",
  "answer",
  "detail",
  "details",
  "fields",
])

/**
 * Return a copy of a response with some nested values replaced.
 *
 * `replace` receives each value with a path that is stable across responses, whether masked or not. It returns the
 * replacement, or undefined to descend into the value.
 */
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
