/** The form of one step. That of a function in Python depends on which it is, and on whether an edge leads to it. */

import type { WorkflowNode } from "../../../api"
import { typesOf } from "../../../packages/api"
import type { Schema } from "../fields/SchemaForm"

type Schemas = Record<string, Schema>

/** The schema of the Python function that a step calls, under its own type or as a task. */
export function functionSchemaOf(
  schemas: Schemas,
  level: number,
  { type, data }: WorkflowNode,
): Schema | undefined {
  const name = type === "task" && level === 2 ? data?.step : type
  const schema = typeof name === "string" ? schemas[`level${level}.${name}`] : undefined
  return schema && "x-open" in schema ? schema : undefined
}

export function schemaOfStep(schemas: Schemas, level: number, node: WorkflowNode, hasInput: boolean) {
  const [own, functionSchema] = [
    schemas[`level${level}.${node.type}`],
    functionSchemaOf(schemas, level, node),
  ]
  if (own && node.type === "http" && level === 2) return withConnectionField(own)
  if (!functionSchema) return own
  if (functionSchema === own) return withInputParameter(functionSchema, hasInput, node.data)
  const args = node.data?.args
  if (typeof args === "string") return own // a template gives all of them
  const { description: _, ...form } = withInputParameter(functionSchema, hasInput, args)
  return { ...own, properties: { ...own.properties, args: { ...form, "x-takes": "template" as const } } }
}

/** Its `client` is a connection, and stands below its address. */
function withConnectionField(schema: Schema): Schema {
  const { url, client, ...others } = schema.properties ?? {}
  const description = "A connection with the address and the login; the url is then a path below it."
  return {
    ...schema,
    properties: {
      url,
      client: { ...client, description, "x-connection": "http", "x-rare": false },
      ...others,
    },
  }
}

/** The first parameter is a field where no edge brings its value, or while something stands in it. */
function withInputParameter(schema: Schema, hasInput: boolean, given: unknown): Schema {
  const fields = Object.entries(schema.properties ?? {}).flatMap(([name, field]): [string, Schema][] => {
    const isGiven = !!given && Object.hasOwn(given, name)
    if (field["x-input"] && hasInput && !isGiven) return []
    const sentences = [
      field.description,
      field["x-file"] && "A file.",
      field["x-input"] && (hasInput ? "Not used: an edge brings it." : "Or let an edge bring it."),
    ]
    // As a mere text it could never become a list: its kind is chosen, as that of any value.
    const types = typesOf(field.anyOf?.[0] ?? field)
    const isMixed =
      types.includes("string") && types.some((one) => /array|object/.test(one)) && !field["x-code"]
    return [
      [
        name,
        {
          ...field,
          ...(isMixed && { type: undefined, anyOf: undefined }),
          description: sentences.filter(Boolean).join(" "),
        },
      ],
    ]
  })
  return { ...schema, properties: Object.fromEntries(fields) }
}
