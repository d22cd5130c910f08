/** Converts between the text of a field and its value, and assigns validation errors to parts of the value. */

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

/** Parse `5` as a number, `true` as a boolean and `[1]` as an array. Return any other text unchanged. */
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

/** Convert a value to another kind, preserving as much of it as possible. */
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

/**
 * Hold display state that the value cannot represent, such as `1.50` or a row without a name.
 *
 * The state is rebuilt when the value is changed externally.
 */
export function useDisplayState<T>(value: Json | undefined, show: (value: Json | undefined) => T) {
  const [state, setState] = useState(() => ({ shown: show(value), of: value }))
  let current = state
  if (value !== state.of && JSON.stringify(value) !== JSON.stringify(state.of))
    setState((current = { shown: show(value), of: value }))
  return [current.shown, (shown: T, of: Json | undefined) => setState({ shown, of })] as const
}

/** A validation error. `path` is relative (`headers.Accept`, `[0].when`), and empty for the value itself. */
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

/**
 * Return whether the error quotes a template in `value`.
 *
 * For a template syntax error, the validator names only the top-level field, so the quote identifies the part.
 */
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

/** Return the errors that belong to none of the given parts. */
export const remainingErrors = (errors: FieldError[], parts: [key: string | number, value?: Json][]) =>
  errors.filter((error) => !parts.some(([key, value]) => errorsAt([error], key, value).length))

export const formatErrors = (errors: FieldError[]) =>
  errors
    .map(({ path, message }) => (path && !message.includes(path) ? `${path}: ${message}` : message))
    .join("; ")
