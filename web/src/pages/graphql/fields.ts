/** Searches the GraphQL schema, and generates a starter document for a field. */

import {
  getNamedType,
  type GraphQLArgument,
  type GraphQLNamedType,
  type GraphQLSchema,
  type GraphQLType,
  isEnumType,
  isLeafType,
  isListType,
  isNonNullType,
  isObjectType,
  isRequiredArgument,
} from "graphql"
import type { Json } from "../../api"
import type { Operation } from "./requests"

/** A field of a type or of an input, or a value of an enum. */
export interface SchemaEntry {
  owner: string
  name: string
  description: string
  deprecationReason?: string | null
  type?: GraphQLType
  args: readonly GraphQLArgument[]
}

export interface DocumentDraft {
  text: string
  variables: string
}

export function entriesOf(owner: GraphQLNamedType): SchemaEntry[] {
  const found = isEnumType(owner)
    ? owner.getValues()
    : "getFields" in owner
      ? Object.values(owner.getFields())
      : []
  return found.map((one) => ({ args: [], ...one, owner: owner.name, description: one.description ?? "" }))
}

/** Map the name of each root type to its kind of operation. */
export function rootsOf(schema: GraphQLSchema): Map<string, Operation["kind"]> {
  const kinds = ["query", "mutation", "subscription"] as const
  const types = [schema.getQueryType(), schema.getMutationType(), schema.getSubscriptionType()]
  return new Map(types.flatMap((type, place) => (type ? [[type.name, kinds[place]]] : [])))
}

/**
 * Return the entries that contain all of the search words.
 *
 * Name matches rank above description matches. Root fields rank above other fields, and queries above mutations.
 */
export function searchSchema(schema: GraphQLSchema, searchText: string): SchemaEntry[] {
  const words = searchText
    .toLowerCase()
    .split(/[\s._]+/)
    .filter(Boolean)
  const roots = rootsOf(schema)
  const has = (text: string) => words.every((word) => text.toLowerCase().includes(word))
  const rank = ({ owner, name, description }: SchemaEntry) => {
    const place = [name.toLowerCase() === words.join(""), has(name), has(`${owner} ${name}`)].indexOf(true)
    if (place < 0 && !has(`${owner} ${name} ${description}`)) return undefined
    const fit = place < 0 ? 3 : place
    return (fit < 2 ? 0 : 4) + (roots.has(owner) ? 0 : 2) + (fit % 2)
  }
  return [...new Set([...roots.keys(), ...Object.keys(schema.getTypeMap())])]
    .filter((name) => !name.startsWith("_"))
    .map((name) => schema.getType(name)!)
    .flatMap(entriesOf)
    .map((entry) => ({ entry, rank: rank(entry) }))
    .filter((one) => one.rank !== undefined)
    .sort((one, other) => one.rank! - other.rank!)
    .map(({ entry }) => entry)
}

const LEAVES_MAX = 12
const DEPTH_MAX = 2

/** Return a selection of the type's leaf fields. For a paginated list, select those of `nodes` and `pageInfo`. */
function defaultSelection(type: GraphQLType, depth = 0): string[] {
  const named = getNamedType(type)
  if (isLeafType(named)) return []
  const entries = entriesOf(named).filter(
    (one) => !one.deprecationReason && !one.args.some(isRequiredArgument),
  )
  const leaves = entries.filter((one) => isLeafType(getNamedType(one.type))).slice(0, LEAVES_MAX)
  const rows = entries.filter(({ name }) => name === "nodes" || name === "pageInfo")
  const taken = rows.length === 2 && depth === 0 ? rows : leaves
  const chosen = taken.length || depth >= DEPTH_MAX || !isObjectType(named) ? taken : entries.slice(0, 1)
  const lines = chosen.flatMap(({ name, type }) => block(name, defaultSelection(type!, depth + 1)))
  return lines.length ? lines : ["__typename"]
}

const block = (head: string, lines: string[]) =>
  lines.length ? [`${head} {`, ...lines.map((line) => `  ${line}`), "}"] : [head]

/** Return a placeholder value for a variable of this type. */
function placeholderValue(type: GraphQLType): Json {
  if (isNonNullType(type)) return placeholderValue(type.ofType)
  if (isListType(type)) return []
  if (isEnumType(type)) return type.getValues()[0].name
  if (!isLeafType(type)) return {}
  return { Int: 0, Long: 0, Float: 0, Boolean: false }[type.name] ?? ""
}

/** Generate a document for a root field, with a variable for each required argument. */
export function draftFor(kind: Operation["kind"], { name, args, type }: SchemaEntry): DocumentDraft {
  const needed = args.filter(isRequiredArgument)
  const listed = (each: (one: GraphQLArgument) => string) =>
    needed.length ? `(${needed.map(each).join(", ")})` : ""
  const head = `${kind} ${name[0].toUpperCase()}${name.slice(1)}${listed((one) => `$${one.name}: ${one.type}`)}`
  const field = block(name + listed((one) => `${one.name}: $${one.name}`), defaultSelection(type!))
  const values = Object.fromEntries(needed.map((one) => [one.name, placeholderValue(one.type)]))
  return {
    text: `${block(head, field).join("\n")}\n`,
    variables: needed.length ? JSON.stringify(values, null, 2) : "",
  }
}
