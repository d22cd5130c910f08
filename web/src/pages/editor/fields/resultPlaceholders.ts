/** Placeholders for the results of steps that have not run: the schema's fields, with type names as values. */

import type { Json, WorkflowNode } from "../../../api"
import { describeSchemaType } from "../../../packages/api"
import { type StepType, typeOfStep } from "../steps/catalogue"
import type { Schema } from "./SchemaForm"

const PLACEHOLDER_PREFIX = "\0kind "
const placeholderArrays = new WeakSet<Json[]>()

function placeholderFor(schema: Schema): Json {
  if (schema.properties)
    return Object.fromEntries(
      Object.entries(schema.properties).map(([name, one]) => [name, placeholderFor(one)]),
    )
  if (!schema.items) return PLACEHOLDER_PREFIX + describeSchemaType(schema)
  const array = [placeholderFor(schema.items)]
  placeholderArrays.add(array)
  return array
}

/** Return a placeholder for a step's output, or undefined if its type declares no fields. */
export function declaredOutputOf(types: StepType[], node: WorkflowNode): Json | undefined {
  const result = typeOfStep(types, node)?.result
  return result && (result.items ?? result).properties ? placeholderFor(result) : undefined
}

/** Return a placeholder for the input of a compensation: the input and result of the step that it undoes. */
export const compensationInput = (result: Json | undefined): Json => ({
  input: placeholderFor({}),
  result: result ?? placeholderFor({}),
})

/** Return the type name to show for a placeholder, or undefined for a real value. */
export function placeholderType(value: Json): string | undefined {
  if (Array.isArray(value)) return placeholderArrays.has(value) ? "array" : undefined
  return typeof value === "string" && value.startsWith(PLACEHOLDER_PREFIX)
    ? value.slice(PLACEHOLDER_PREFIX.length)
    : undefined
}
