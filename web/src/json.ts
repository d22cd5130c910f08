/** JSON that loses no digit: a double holds some 16, and ids of other systems have more. */

import type { Json } from "./api"

declare global {
  interface JSON {
    /** Newer than the library of types: what `stringify` writes as it is. */
    rawJSON?: (text: string) => { [key: string]: Json }
    isRawJSON?: (value: unknown) => value is { rawJSON: string }
  }
}

/** Only a text with such a number is looked at more closely. */
const LONG_NUMBER = /\d{16}|\de\+?\d{3}/i

/** The digits that count: 1.50e3 and 1500 have the same. */
const significantDigits = (text: string) =>
  text
    .replace(/e.*/i, "")
    .replace(/\D/g, "")
    .replace(/^0+|0+$/g, "")

/** Whole numbers are written without an exponent: 1000000000000000000000 is no 1e+21. */
const roundTrips = (value: number, source: string) =>
  /[.e]/i.test(source) ? significantDigits(`${value}`) === significantDigits(source) : `${value}` === source

/** As JSON.parse. A number that a double would change stays as it was written, also when it is sent again. */
export function fromJson(text: string): Json {
  const { rawJSON } = JSON
  if (!rawJSON || !LONG_NUMBER.test(text)) return JSON.parse(text)
  return JSON.parse(text, (_key, value, context?: { source: string }) =>
    typeof value === "number" && !roundTrips(value, context!.source) ? rawJSON(context!.source) : value,
  )
}

/** A number with all its digits, as `fromJson` gives it. */
export const isLongNumber = (value: Json | undefined): value is { rawJSON: string } =>
  JSON.isRawJSON?.(value) ?? false

/** What is in a field: texts as they are, everything else as JSON. */
export const textOf = (value: Json | undefined): string =>
  value === undefined || value === null ? "" : typeof value === "string" ? value : JSON.stringify(value)

/** The first whole number that steps would get as another one, and that one. Level 2 keeps them all, and what has no
 * place in level 1 is refused by the node. */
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

/** A big value that the node has left in its store: its name, and in answers its size. */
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

/** A file, as the node judges it: an object that only looks similar stays one. Long texts are looked at from both ends. */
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

/** A value of an answer as it is sent again: what is stored is named by its name alone. */
export function sendable(value: Json): Json {
  if (typeof value !== "object" || value === null || isLongNumber(value)) return value
  if (Array.isArray(value)) return value.map(sendable)
  if (isStored(value) && typeof value.bytes === "number") return { $payload: value.$payload }
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, sendable(item)]))
}
