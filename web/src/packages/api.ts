/** What the API says of packages. Their texts are their authors', and are only ever shown as text. */

import type { Json } from "../api"
import { useQuery } from "../live"
import type { Schema } from "../pages/editor/fields/SchemaForm"

export type { Schema }
export type Values = Record<string, Json>

/** A step, a trigger or a type of connection. */
export interface ComponentDescription {
  does: string
  schema: Schema
  effect?: "pure" | "read" | "write"
  repeatable?: boolean
  result?: Schema
  returns?: string
  has_positions?: boolean
}

export type ComponentKind = "steps" | "triggers" | "connections"

export interface PackageNodeStatus {
  node: string
  state: "ready" | "unpacking" | "lacking" | "down"
  reason: string
}

/** One version. */
export interface Package extends Record<ComponentKind, string[]> {
  pin: string
  name: string
  version: string
  newest: boolean
  summary: string
  added_at: string
  added_by: string
  bytes: number
  nodes: PackageNodeStatus[]
}

export interface PackageDetails extends Package {
  described: Record<ComponentKind, Record<string, ComponentDescription>>
  versions: string[]
  wheels: { file: string; sha256: string; bytes: number; license: string }[]
  needed_by: { tenant: string; kind: string; name: string }[]
  needed_total: number
}

/** All versions, by name and the newest first: one answer holds as many as a cluster does. */
export function usePackages(options?: Parameters<typeof useQuery>[1]) {
  const { data, ...rest } = useQuery<{ packages: Package[] }>("/v1/packages", { gap_ms: 2000, ...options })
  return { packages: data?.packages, ...rest }
}

export const typesOf = ({ type }: Schema) => [type ?? []].flat().filter((one) => one !== "null")

const KINDS: Record<string, string> = { string: "text", integer: "whole number", boolean: "true or false" }

/** `whole number`, `array of text` */
export function describeSchemaType(schema: Schema): string {
  if (schema["x-connection"]) return `connection to ${schema["x-connection"]}`
  if (schema["x-secret"]) return "secret"
  if (schema["x-code"]) return "code"
  if (schema["x-file"]) return "file"
  if (schema.enum) return schema.enum.filter((one) => one !== null).join(" | ")
  if (schema.format) return schema.format.replace("-", " and ")
  if (schema.items) return `array of ${describeSchemaType(schema.items)}`
  return (
    typesOf(schema)
      .map((one) => KINDS[one] ?? one)
      .join(" or ") || "any"
  )
}

/** Undefined takes it away. */
export function withField(values: Values, name: string, value: Json | undefined): Values {
  const { [name]: _, ...others } = values
  return value === undefined ? others : { ...values, [name]: value }
}
