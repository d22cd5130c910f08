/** What the page reads in a query: its parameters, and which names may follow. The node judges the rest. */

import type { Json } from "../../api"
import { fromJson, isLongNumber } from "../../json"
import type { Table } from "./shapes"

/** Texts, quoted names and comments; one that is not closed goes to the end. */
const QUOTED = /'[^']*'?|"[^"]*"?|--.*|\/\*[^]*?(?:\*\/|$)|(?<![\w$])\$(\w*)\$[^]*?(?:\$\1\$|$)/g

export const KEYWORDS = new Set(
  `all and as asc between by case cast desc distinct else end except exists false filter from full group having ilike in
  inner intersect interval is join left like limit not null offset on or order over partition qualify right select then
  true union using when where window with`.split(/\s+/),
)

const bare = (sql: string) => sql.replace(QUOTED, " ")

/** Each `$name` once, in small letters: to the node they are the same in any. */
export const parametersOf = (sql: string): string[] => [
  ...new Set(
    [...bare(sql).matchAll(/(?<![\w$])\$([\p{L}_][\p{L}\d_]*)/gu)].map(([, name]) => name.toLowerCase()),
  ),
]

/** JSON, or else the text as it is. */
export function valueOf(text: string): Json {
  try {
    const value = fromJson(text)
    const isObject = typeof value === "object" && value && !Array.isArray(value) && !isLongNumber(value)
    return isObject ? text : value
  } catch {
    return text
  }
}

export const paramsOf = (sql: string, textOf: (name: string) => string) =>
  Object.fromEntries(parametersOf(sql).map((name) => [name, valueOf(textOf(name))]))

export interface Offer {
  label: string
  detail: string
  info: string
}

/** The names that begin as the word before `at` does: tables behind FROM and JOIN, else the columns of the tables that
 * the query names. Unasked, none for one letter or for a keyword, where Enter is meant to begin a line. */
export function offersAt(sql: string, at: number, tables: Table[], isAsked: boolean) {
  const before = bare(`${sql.slice(0, at)}\0`)
  if (!before.endsWith("\0")) return undefined // within a text or a comment
  const [, lead, word] = /(\$|\w+\.|\b(?:from|join|as)\s+)?(\w*)\0$/.exec(before.slice(-200).toLowerCase())!
  const isBehindDot = !!lead?.endsWith(".")
  if (lead === "$" || (lead?.startsWith("as") && !isBehindDot)) return undefined
  if (!isAsked && !isBehindDot && (word.length < 2 || KEYWORDS.has(word))) return undefined
  const among = (text: string) => tables.filter(({ name }) => new RegExp(`\\b${name}\\b`, "i").test(text))
  const meant = [among(lead ?? ""), among(bare(sql)), tables].find((some) => some.length) ?? []
  const offers: Offer[] =
    lead && !isBehindDot
      ? tables.map(({ name, about }) => ({ label: name, detail: "table", info: about }))
      : meant.flatMap(({ columns }) =>
          columns.map(({ name, type, about }) => ({ label: name, detail: type, info: about })),
        )
  const options = offers.filter(
    ({ label }, place) => label.startsWith(word) && offers.findIndex((one) => one.label === label) === place,
  )
  if (!isAsked && options.length === 1 && options[0].label === word) return undefined
  return { from: at - word.length, options }
}
