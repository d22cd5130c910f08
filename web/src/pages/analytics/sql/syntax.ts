/** Scans SQL for parameters and completions. Validation is left to the node. */

import type { Json } from "../../../api"
import { fromJson, isLongNumber } from "../../../json"
import type { TableSchema } from "../types"

/** Matches strings, quoted identifiers and comments. An unterminated one extends to the end of the text. */
const QUOTED = /'[^']*'?|"[^"]*"?|--.*|\/\*[^]*?(?:\*\/|$)|(?<![\w$])\$(\w*)\$[^]*?(?:\$\1\$|$)/g

export const KEYWORDS = new Set(
  `all and as asc between by case cast desc distinct else end except exists false filter from full group having ilike in
  inner intersect interval is join left like limit not null offset on or order over partition qualify right select then
  true union using when where window with`.split(/\s+/),
)

const stripQuoted = (sql: string) => sql.replace(QUOTED, " ")

/** Return the distinct `$name` parameters in lowercase, because the node ignores their case. */
export const findParameterNames = (sql: string): string[] => [
  ...new Set(
    [...stripQuoted(sql).matchAll(/(?<![\w$])\$([\p{L}_][\p{L}\d_]*)/gu)].map(([, name]) =>
      name.toLowerCase(),
    ),
  ),
]

/** Parse a parameter value as JSON. Invalid JSON and JSON objects are passed as plain strings. */
export function parseParameterValue(text: string): Json {
  try {
    const value = fromJson(text)
    const isObject = typeof value === "object" && value && !Array.isArray(value) && !isLongNumber(value)
    return isObject ? text : value
  } catch {
    return text
  }
}

export const buildParams = (sql: string, textOf: (name: string) => string) =>
  Object.fromEntries(findParameterNames(sql).map((name) => [name, parseParameterValue(textOf(name))]))

export interface SqlCompletion {
  label: string
  detail: string
  info: string
}

/**
 * Return the completions for the word that ends at offset `at`.
 *
 * Tables are suggested after FROM and JOIN, and the columns of the query's tables elsewhere. Unless the user
 * requested completion, a single letter or a keyword gets no suggestions, so that Enter inserts a newline.
 */
export function completionsAt(sql: string, at: number, tables: TableSchema[], isExplicit: boolean) {
  const before = stripQuoted(`${sql.slice(0, at)}\0`)
  if (!before.endsWith("\0")) return undefined // inside a string or comment
  const [, lead, word] = /(\$|\w+\.|\b(?:from|join|as)\s+)?(\w*)\0$/.exec(before.slice(-200).toLowerCase())!
  const isAfterDot = !!lead?.endsWith(".")
  if (lead === "$" || (lead?.startsWith("as") && !isAfterDot)) return undefined
  if (!isExplicit && !isAfterDot && (word.length < 2 || KEYWORDS.has(word))) return undefined
  const tablesIn = (text: string) => tables.filter(({ name }) => new RegExp(`\\b${name}\\b`, "i").test(text))
  const relevantTables =
    [tablesIn(lead ?? ""), tablesIn(stripQuoted(sql)), tables].find((some) => some.length) ?? []
  const candidates: SqlCompletion[] =
    lead && !isAfterDot
      ? tables.map(({ name, about }) => ({ label: name, detail: "table", info: about }))
      : relevantTables.flatMap(({ columns }) =>
          columns.map(({ name, type, about }) => ({ label: name, detail: type, info: about })),
        )
  const options = candidates.filter(
    ({ label }, place) =>
      label.startsWith(word) && candidates.findIndex((one) => one.label === label) === place,
  )
  if (!isExplicit && options.length === 1 && options[0].label === word) return undefined
  return { from: at - word.length, options }
}
