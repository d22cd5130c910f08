/** Formats paths to values as expressions, and finds the templates in a text. */

import type { Json } from "../../../api"
import { isFile, isLongNumber, isStored, sizeOf } from "../../../json"
import { isName } from "../../../components/valueTrace"

export type Path = (string | number)[]
export type Variables = Record<string, Json | undefined>

/** The syntax of a field: an expression, text with templates, JSON with templates in its strings, or plain text. */
export type Syntax = "expression" | "template" | "json" | "plain"

export const isObject = (value: Json | undefined): value is Record<string, Json> =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !isLongNumber(value)

/** Return the entries of a value that expressions can read. */
export function childrenOf(value: Json | undefined): [string | number, Json][] {
  if (Array.isArray(value)) return [...value.entries()]
  if (isFile(value))
    return Object.entries({ name: value.name ?? null, type: value.type ?? null, size: sizeOf(value) })
  return isObject(value) && !isStored(value) ? Object.entries(value) : []
}

export function childOf(value: Json | undefined, key: string | number): Json | undefined {
  if (Array.isArray(value)) return typeof key === "number" ? value.at(key) : undefined
  return isObject(value) && Object.hasOwn(value, key) ? value[key] : undefined
}

export { isName }

/** Quote a key. Single quotes are useful inside JSON, where they need no escaping. */
export const quoteKey = (key: string, quote = '"') =>
  quote === '"' ? JSON.stringify(key) : `'${JSON.stringify(key).slice(1, -1).replaceAll("'", "\\'")}'`

/**
 * Format a path as an expression, such as `input.customer["first name"]`.
 *
 * Language version 1 splits paths at dots and has no quoting, so even an index after the root needs a dot.
 */
export function pathText([root, ...keys]: Path, level = 2, quote = '"'): string {
  const bare = root === "node" ? 1 : root === "variables" ? -1 : 0
  const written = keys.map((key, place) => {
    if (typeof key === "string") return level === 1 || isName(key) ? `.${key}` : `[${quoteKey(key, quote)}]`
    return level === 1 && (place === bare || typeof keys[place - 1] === "number") ? `.[${key}]` : `[${key}]`
  })
  return root + written.join("")
}

/** The range of an expression, without its braces. An unclosed one extends to the end of the text. */
export interface Span {
  from: number
  to: number
  isClosed: boolean
}

const BRACE_OR_STRING = /[{}]|"(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?/gs
const JSON_STRING = /"(?:[^"\\\n]|\\.)*"?/g

function templatesIn(text: string): Span[] {
  const found: Span[] = []
  for (let start = text.indexOf("{{"); start >= 0; start = text.indexOf("{{", found.at(-1)!.to + 2)) {
    const span = { from: start + 2, to: text.length, isClosed: false }
    let depth = 0
    BRACE_OR_STRING.lastIndex = span.from
    for (let match; !span.isClosed && (match = BRACE_OR_STRING.exec(text));) {
      if (match[0] === "{") depth++
      else if (match[0] === "}" && depth) depth--
      else if (text.startsWith("}}", match.index)) Object.assign(span, { to: match.index, isClosed: true })
    }
    found.push(span)
  }
  return found
}

export function expressionsIn(text: string, syntax: Syntax): Span[] {
  if (syntax === "expression") return [{ from: 0, to: text.length, isClosed: true }]
  if (syntax === "plain" || !text.includes("{{")) return []
  if (syntax === "template") return templatesIn(text)
  return [...text.matchAll(JSON_STRING)].flatMap(({ 0: inner, index }) =>
    templatesIn(inner.replaceAll('\\"', " '")).map((span) => ({
      ...span,
      from: span.from + index,
      to: span.to + index,
    })),
  )
}

export const expressionAt = (text: string, syntax: Syntax, place: number) =>
  expressionsIn(text, syntax).find(({ from, to }) => from <= place && place <= to)

export interface Insertion {
  from: number
  to: number
  insert: string
}

/** Return the edit that replaces a range with a path. Template braces are added unless it is inside an expression. */
export function insertionFor(
  text: string,
  syntax: Syntax,
  from: number,
  to: number,
  path: string,
): Insertion {
  for (const span of from === to && syntax !== "expression" ? expressionsIn(text, syntax) : []) {
    if (from === span.from - 1) from = to = span.from // do not split a pair of braces
    if (span.isClosed && from === span.to + 1) from = to = span.to + 2
  }
  const inJson = (one: string) => (syntax === "json" ? JSON.stringify(one).slice(1, -1) : one)
  if (syntax === "plain") return { from, to, insert: path }
  if (expressionAt(text, syntax, from)) {
    const before = /[\w$\])"'{]$/.test(text.slice(0, from)) ? " " : ""
    const after = /^[\w$"'}]/.test(text.slice(to)) ? " " : ""
    return { from, to, insert: before + inJson(path) + after }
  }
  const isInText =
    syntax !== "json" ||
    [...text.matchAll(JSON_STRING)].some(({ 0: inner, index }) => index < from && from < index + inner.length)
  const template = inJson(`{{ ${path} }}`)
  return { from, to, insert: isInText ? template : `"${template}"` }
}

/** Convert the server's code point position to a UTF-16 range. A position past the end gives the last character. */
export function characterAt(text: string, position: number): [from: number, to: number] | undefined {
  const characters = [...text.trimEnd()]
  if (!characters.length) return undefined
  const place = Math.max(0, Math.min(position, characters.length - 1))
  const from = characters.slice(0, place).join("").length
  return [from, from + characters[place].length]
}

// --- array steps ---------------------------------------------------------------------------------------------

/** The step types whose expressions are evaluated once for each element. */
export const ARRAY_STEPS = new Set(
  "filter map reduce find partition sort unique group_by flat_map".split(" "),
)

/**
 * The keys under which an array step looks for its array in another step's result. Mirrors the engine's
 * `ARRAY_KEYS`.
 */
const ARRAY_KEYS =
  "range filtered results sorted sliced reversed unique flattened chunks compacted sample zipped passed transposed items data values array"

/** Return the array that the engine finds in the input of a loop or an array step. */
export function arrayIn(input: Json | undefined): { path: Path; items: Json[] } | undefined {
  if (Array.isArray(input)) return { path: ["input"], items: input }
  const key = ARRAY_KEYS.split(" ").find((one) => Array.isArray(childOf(input, one)))
  return key ? { path: ["input", key], items: childOf(input, key) as Json[] } : undefined
}

/** Return the variables of an array step's expression, for the first element. */
export function elementVariables(names: Variables): Variables {
  const items = arrayIn(names.input)?.items
  return { ...names, input: items?.[0], item: items?.[0], index: 0, items }
}

/** Translate a path in the step's input tree to its equivalent in a per-element expression. */
export function toElementPath(path: Path, names: Variables, source: string | undefined, level = 2): Path {
  if (path[0] === "item" || path[0] === "index") return names.loop ? ["loop", ...path] : path
  if (path[0] !== "input") return path
  const array = arrayIn(names.input)?.path ?? ["input"]
  if (array.every((key, place) => path[place] === key) && path.length > array.length)
    return ["item", ...path.slice(array.length + 1)]
  if (array.every((key, place) => path[place] === key))
    return level === 1 ? ["variables", "items"] : ["items"]
  return source === undefined ? path : ["node", source, ...path.slice(1)]
}
