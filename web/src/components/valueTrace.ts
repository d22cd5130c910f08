/** Builds the expressions that identify the nested parts of a value, for lineage and change highlighting. */

import type { Json } from "../api"

export interface Trace {
  /** The expression for the whole value. */
  name: string
  /** The changes, keyed by `canonicalExpression`. `before` is absent for a new value. */
  changes: ReadonlyMap<string, { before?: Json }>
  onTrace: (expression: string) => void
}

export const isName = (key: string) => /^[A-Za-z_][A-Za-z0-9_]*$/.test(key)

/** Build a member expression, such as `order.total`, `order["first name"]` or `rows[2]`. */
export const memberOf = (name: string, key: string | number) =>
  typeof key === "string" && isName(key) ? `${name}.${key}` : `${name}[${JSON.stringify(key)}]`

/** Normalize the quoting and escaping of an expression's keys to match `memberOf`. */
export const canonicalExpression = (name: string) =>
  name.replace(/\[("(?:[^"\\]|\\.)*")\]|\.([\w$]+)/g, (_, quoted?: string, bare = "") =>
    memberOf("", quoted ? JSON.parse(quoted) : bare),
  )

export const hasChangesIn = (changes: Trace["changes"], name: string) =>
  [...changes.keys()].some((one) => one.startsWith(`${name}.`) || one.startsWith(`${name}[`))
