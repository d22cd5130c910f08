/** JSON handling that preserves long numbers. A double holds about 16 digits, and external IDs can have more. */

import type { Json } from "./api"

declare global {
  interface JSON {
    /** Wraps text that `stringify` writes verbatim. TypeScript's standard library does not declare it yet. */
    rawJSON?: (text: string) => { [key: string]: Json }
    isRawJSON?: (value: unknown) => value is { rawJSON: string }
  }
}

/** Matches numbers that may not fit in a double. Text without a match takes the fast path. */
const LONG_NUMBER = /\d{16}|\de\+?\d{3}/i

/** Return the significant digits of a number. They are the same for 1.50e3 and 1500. */
const significantDigits = (text: string) =>
  text
    .replace(/e.*/i, "")
    .replace(/\D/g, "")
    .replace(/^0+|0+$/g, "")

/** Return whether a parsed number serializes back to its source. An integer must not gain an exponent, as in 1e+21. */
const roundTrips = (value: number, source: string) =>
  /[.e]/i.test(source) ? significantDigits(`${value}`) === significantDigits(source) : `${value}` === source

/** Parse JSON like `JSON.parse`, but preserve numbers that a double would change, so that they are sent back exactly. */
export function fromJson(text: string): Json {
  const { rawJSON } = JSON
  if (!rawJSON || !LONG_NUMBER.test(text)) return JSON.parse(text)
  return JSON.parse(text, (_key, value, context?: { source: string }) =>
    typeof value === "number" && !roundTrips(value, context!.source) ? rawJSON(context!.source) : value,
  )
}

/** Return whether the value is a number that `fromJson` preserved as text. */
export const isLongNumber = (value: Json | undefined): value is { rawJSON: string } =>
  JSON.isRawJSON?.(value) ?? false

/** Return the text for an input field: a string as it is, nothing for null, and other values as JSON. */
export const textOf = (value: Json | undefined): string =>
  value === undefined || value === null ? "" : typeof value === "string" ? value : JSON.stringify(value)

/**
 * Find the first integer that would reach steps rounded, and return it with its rounded value.
 *
 * Language version 2 preserves all integers. In version 1, the node itself rejects numbers that overflow a double.
 */
export function findRoundedInteger(
  text: string,
  languageVersion: number,
): [written: string, got: string] | undefined {
  if (languageVersion === 2 || !LONG_NUMBER.test(text)) return undefined
  for (const [found] of text.matchAll(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g)) {
    if (!/^-?\d{16,}$/.test(found)) continue
    if (!Number.isFinite(Number(found))) continue
    const got = BigInt(Number(found))
    if (got !== BigInt(found)) return [found, `${got}`]
  }
  return undefined
}

/** Return whether the value is a reference to the payload store. In responses, a reference includes the size. */
export const isStored = (value: Json | undefined): value is { $payload: string; bytes?: number } =>
  typeof value === "object" && value !== null && !Array.isArray(value) && typeof value.$payload === "string"

export interface FileValue {
  [key: string]: Json
  $bytes: string
}

const FILE_KEYS = new Set(["$bytes", "type", "name"])
const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/
const isLabel = (value: Json | undefined) =>
  value === undefined || value === null || typeof value === "string"

/**
 * Return whether the node would treat the value as a file rather than a plain object. Only the ends of long base64
 * strings are checked.
 */
export function isFile(value: Json | undefined): value is FileValue {
  if (typeof value !== "object" || value === null || Array.isArray(value)) return false
  const { $bytes: text, type, name } = value
  return (
    typeof text === "string" &&
    text.length % 4 === 0 &&
    BASE64.test(text.length > 400 ? text.slice(0, 200) + text.slice(-200) : text) &&
    Object.keys(value).every((key) => FILE_KEYS.has(key)) &&
    isLabel(type) &&
    isLabel(name)
  )
}

export const sizeOf = ({ $bytes }: FileValue) =>
  ($bytes.length / 4) * 3 - ($bytes.slice(-2).split("=").length - 1)

/** Prepare a response value for resending by removing the sizes from its payload references. */
export function sendable(value: Json): Json {
  if (typeof value !== "object" || value === null || isLongNumber(value)) return value
  if (Array.isArray(value)) return value.map(sendable)
  if (isStored(value) && typeof value.bytes === "number") return { $payload: value.$payload }
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, sendable(item)]))
}
