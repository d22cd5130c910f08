/** What stands for the result of a step that has not run: the fields of its type, with their kinds for values. */

import type { Json } from "../../../api"
import { toldKind } from "../../../packages/described"
import type { Schema } from "./SchemaForm"

const KIND = "\0kind "
const arrays = new WeakSet<Json[]>()

export function sketchOf(schema: Schema): Json {
  if (schema.properties)
    return Object.fromEntries(Object.entries(schema.properties).map(([name, one]) => [name, sketchOf(one)]))
  if (!schema.items) return KIND + toldKind(schema)
  const array = [sketchOf(schema.items)]
  arrays.add(array)
  return array
}

/** What to show of a part of a sketch; nothing of a real value. */
export function sketched(value: Json): string | undefined {
  if (Array.isArray(value)) return arrays.has(value) ? "array" : undefined
  return typeof value === "string" && value.startsWith(KIND) ? value.slice(KIND.length) : undefined
}
