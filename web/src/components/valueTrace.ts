/** A value that an expression gives: each part of it has an expression too, by which it is asked about. Pure. */

import type { Json } from "../api"

export interface Trace {
  /** The expression for all of the value. */
  name: string
  /** By `canonical` names. Without `before` it had no value. */
  changes: ReadonlyMap<string, { before?: Json }>
  onAsk: (expression: string) => void
}

export const isName = (key: string) => /^[A-Za-z_][A-Za-z0-9_]*$/.test(key)

/** `order.total`, `order["first name"]`, `rows[2]` */
export const memberOf = (name: string, key: string | number) =>
  typeof key === "string" && isName(key) ? `${name}.${key}` : `${name}[${JSON.stringify(key)}]`

/** As `memberOf` writes it, however its keys were quoted and escaped. */
export const canonicalExpression = (name: string) =>
  name.replace(/\[("(?:[^"\\]|\\.)*")\]|\.([\w$]+)/g, (_, quoted?: string, bare = "") =>
    memberOf("", quoted ? JSON.parse(quoted) : bare),
  )

export const hasChangesIn = (changes: Trace["changes"], name: string) =>
  [...changes.keys()].some((one) => one.startsWith(`${name}.`) || one.startsWith(`${name}[`))
