/** Reads the query, update and signal handlers of a code workflow, and derives form fields from their payload types. */

import type { Definition, InputDeclaration, Json } from "../api"

/** The keywords of JSON Schema that a form needs. node/language/declared_types.py has all of them. */
interface Schema {
  type?: string[]
  format?: string
  enum?: Json[]
  properties?: Record<string, Schema>
  required?: string[]
  anyOf?: Schema[]
  $ref?: string
}

interface DeclaredTypes {
  handlers?: Record<string, { kind: Handler["kind"]; description?: string; parameter?: string }>
  signals?: Record<string, Schema>
  $defs?: Record<string, Schema>
}

export interface PayloadField {
  name: string
  declaration: InputDeclaration
  /** Whether the field must be sent as null if it is left empty. */
  isNullIfEmpty?: boolean
}

export interface Handler {
  name: string
  kind: "query" | "update" | "signal"
  description: string
  /** The name of the parameter that receives the payload, or "" if there is none. */
  parameter: string
  /** The field of the whole payload. */
  declaration: InputDeclaration
  /** The fields of a payload that is a record. */
  fields?: PayloadField[]
}

export function messageHandlersOf(definition: Definition | undefined): Handler[] {
  const types = (definition?.types ?? {}) as DeclaredTypes
  return Object.entries(types.handlers ?? {}).map(([name, { kind, description = "", parameter = "" }]) => {
    const payload = resolve(types, types.signals?.[name])
    const { type, properties = {}, required = [] } = payload
    const fields = Object.entries(properties).map(([name, schema]) => {
      const field = resolve(types, schema)
      const isNeeded = required.includes(name)
      return {
        name,
        declaration: declarationOf(field, isNeeded),
        isNullIfEmpty: isNeeded && field.isNullable,
      }
    })
    // The schema of a Pydantic model has no type, and lists only some of its fields.
    const isRecord = type?.[0] === "object" && fields.length > 0
    const declaration = declarationOf(payload, true)
    return { name, kind, description, parameter, declaration, fields: isRecord ? fields : undefined }
  })
}

/** Follow references, and separate null from the rest of a union. */
function resolve(types: DeclaredTypes, schema: Schema = {}, depth = 0): Schema & { isNullable: boolean } {
  if (depth > 10) return { isNullable: true } // A type alias can refer to itself.
  if (schema.$ref) return resolve(types, types.$defs?.[schema.$ref.replace("#/$defs/", "")], depth + 1)
  if (!schema.anyOf) return { ...schema, isNullable: schema.enum?.includes(null) ?? !schema.type }
  const others = schema.anyOf.filter(({ type }) => type?.[0] !== "null")
  const isNullable = others.length < schema.anyOf.length
  return others.length === 1 ? { ...resolve(types, others[0], depth + 1), isNullable } : { isNullable }
}

const FORMATS: Record<string, string> = { date: "date", "date-time": "datetime" }
const HINTS: Record<string, string> = {
  decimal: "A decimal number, such as 49.00",
  duration: "A duration, such as PT90S",
  time: "A time, such as 12:00:00",
}

/** A type without a field of its own gets a JSON field. A decimal is entered as a string, which retains its digits. */
function declarationOf(schema: ReturnType<typeof resolve>, isNeeded: boolean): InputDeclaration {
  const { type: [type] = [], format = "", isNullable } = schema
  return {
    type: type === "integer" ? "number" : type,
    format: FORMATS[format],
    choices: schema.enum?.filter((choice) => choice !== null),
    description: HINTS[format],
    required: isNeeded && !isNullable,
  }
}
