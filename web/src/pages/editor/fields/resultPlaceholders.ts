/** What stands for the result of a step that has not run: the fields of its type, with their kinds for values. */

import type { Json } from "../../../api"
import { describeSchemaType } from "../../../packages/api"
import type { Schema } from "./SchemaForm"

const PLACEHOLDER_PREFIX = "\0kind "
const placeholderArrays = new WeakSet<Json[]>()

export function placeholderFor(schema: Schema): Json {
  if (schema.properties)
    return Object.fromEntries(
      Object.entries(schema.properties).map(([name, one]) => [name, placeholderFor(one)]),
    )
  if (!schema.items) return PLACEHOLDER_PREFIX + describeSchemaType(schema)
  const array = [placeholderFor(schema.items)]
  placeholderArrays.add(array)
  return array
}

/** What to show of a part of a sketch; nothing of a real value. */
export function placeholderType(value: Json): string | undefined {
  if (Array.isArray(value)) return placeholderArrays.has(value) ? "array" : undefined
  return typeof value === "string" && value.startsWith(PLACEHOLDER_PREFIX)
    ? value.slice(PLACEHOLDER_PREFIX.length)
    : undefined
}
