/** What is typed in a field as a value of a definition, and back; and which fault belongs to which part of it. */

import { useState } from "react"
import type { Json } from "../../../api"
import { fromJson, isLongNumber } from "../../../json"
import { isUnfinished } from "../../../components/fields/Fields"
import { isObject } from "./paths"

export const VALUE_KINDS = ["text", "number", "true or false", "object", "array", "null"] as const
export type ValueKind = (typeof VALUE_KINDS)[number]

export function kindOf(value: Json | undefined): ValueKind {
  if (value === null) return "null"
  if (typeof value === "boolean") return "true or false"
  if (typeof value === "number" || isLongNumber(value)) return "number"
  if (isUnfinished(value)) return value.$unfinished.trimStart().startsWith("[") ? "array" : "object"
  return Array.isArray(value) ? "array" : isObject(value) ? "object" : "text"
}

export const isTemplate = (value: Json | undefined) => typeof value === "string" && value.includes("{{")

export const looksLikeJson = (text: string) => /^\s*(\[|\{(?!\{))/.test(text)

/** `5` is a number, `true` is true and `[1]` an array; all else is the text as it stands. */
export function parseFieldText(text: string): Json {
  if (!looksLikeJson(text) && !/^(-?\d+(\.\d+)?|true|false|null)$/.test(text)) return text
  try {
    return fromJson(text)
  } catch {
    return text
  }
}

export function formatFieldText(value: Json | undefined): string {
  if (value === undefined || typeof value === "string") return value ?? ""
  return isUnfinished(value) ? value.$unfinished : JSON.stringify(value, null, 2)
}

/** As another kind, with as much of it as can be kept. */
export function convertToKind(value: Json | undefined, kind: ValueKind): Json {
  const text =
    typeof value === "object" && !isUnfinished(value) ? JSON.stringify(value) : formatFieldText(value)
  if (kind === "text") return ["{}", "[]", "null"].includes(text) ? "" : text
  const read = parseFieldText(text.trim())
  if (kindOf(read) === kind) return read
  if (kind === "array") return isObject(read) ? Object.values(read) : text ? [read] : []
  if (kind === "object")
    return Array.isArray(read) ? Object.fromEntries(read.entries()) : text ? { value: read } : {}
  return kind === "number" ? 0 : kind === "null" ? null : true
}

/** What a field shows of a value, which says more than the value does: `1.50`, a row without a name. It is made anew
 * when somebody else changes the value. */
export function useDisplayState<T>(value: Json | undefined, show: (value: Json | undefined) => T) {
  const [state, setState] = useState(() => ({ shown: show(value), of: value }))
  let current = state
  if (value !== state.of && JSON.stringify(value) !== JSON.stringify(state.of))
    setState((current = { shown: show(value), of: value }))
  return [current.shown, (shown: T, of: Json | undefined) => setState({ shown, of })] as const
}

/** A fault of the check. `path` leads to it from the value at hand: `headers.Accept`, `[0].when`; empty: the value itself. */
export interface FieldError {
  path: string
  message: string
}

function pathBelow(path: string, key: string | number): string | undefined {
  for (const start of [`${key}`, `[${JSON.stringify(key)}]`])
    if (path.startsWith(start) && /^($|[.[])/.test(path.slice(start.length)))
      return path.slice(start.length).replace(/^\./, "")
  return undefined
}

/** The check names the field of a template that it cannot read, and quotes the template: that tells the part. */
function isQuoted({ path, message }: FieldError, value: Json | undefined): boolean {
  const quote = !path && /\(at character \d+ of: (.+?)(?:\.\.\.)?\)$/s.exec(message)?.[1]
  const has = (part: Json | undefined): boolean =>
    typeof part === "string"
      ? part.includes("{{") && part.includes(quote as string)
      : typeof part === "object" && part !== null && Object.values(part).some(has)
  return !!quote && has(value)
}

export const errorsAt = (errors: FieldError[], key: string | number, value?: Json): FieldError[] =>
  errors.flatMap((error) => {
    const path = isQuoted(error, value) ? "" : pathBelow(error.path, key)
    return path === undefined ? [] : [{ ...error, path }]
  })

/** Those that none of the parts takes. */
export const remainingErrors = (errors: FieldError[], parts: [key: string | number, value?: Json][]) =>
  errors.filter((error) => !parts.some(([key, value]) => errorsAt([error], key, value).length))

export const formatErrors = (errors: FieldError[]) =>
  errors
    .map(({ path, message }) => (path && !message.includes(path) ? `${path}: ${message}` : message))
    .join("; ")
