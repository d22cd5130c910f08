/** What the page reads in a query: its parameters, and which names may follow. The node judges the rest. */

import type { Json } from "../../../api"
import { fromJson, isLongNumber } from "../../../json"
import type { TableSchema } from "../types"

/** Texts, quoted names and comments; one that is not closed goes to the end. */
const QUOTED = /'[^']*'?|"[^"]*"?|--.*|\/\*[^]*?(?:\*\/|$)|(?<![\w$])\$(\w*)\$[^]*?(?:\$\1\$|$)/g

export const KEYWORDS = new Set(
  `all and as asc between by case cast desc distinct else end except exists false filter from full group having ilike in
  inner intersect interval is join left like limit not null offset on or order over partition qualify right select then
  true union using when where window with`.split(/\s+/),
)

const stripQuoted = (sql: string) => sql.replace(QUOTED, " ")

/** Each `$name` once, in small letters: to the node they are the same in any. */
export const findParameterNames = (sql: string): string[] => [
  ...new Set(
    [...stripQuoted(sql).matchAll(/(?<![\w$])\$([\p{L}_][\p{L}\d_]*)/gu)].map(([, name]) =>
      name.toLowerCase(),
    ),
  ),
]

/** JSON, or else the text as it is. */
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

/** The names that begin as the word before `at` does: tables behind FROM and JOIN, else the columns of the tables that
 * the query names. Unasked, none for one letter or for a keyword, where Enter is meant to begin a line. */
export function completionsAt(sql: string, at: number, tables: TableSchema[], isExplicit: boolean) {
  const before = stripQuoted(`${sql.slice(0, at)}\0`)
  if (!before.endsWith("\0")) return undefined // within a text or a comment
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
