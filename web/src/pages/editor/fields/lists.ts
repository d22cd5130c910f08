/** Finds the main list in a value, such as the `rows` of a query result. */

import type { Json } from "../../../api"
import { isFile, isStored } from "../../../json"
import { childOf, childrenOf, isObject, type Path } from "./paths"
import { placeholderType } from "./resultPlaceholders"

export type Row = Record<string, Json>

export interface List<Item = Json> {
  /** The path from the searched value to the list. It is empty if the value itself is the list. */
  path: Path
  items: Item[]
}

export interface Rows extends List<Row> {
  /** The column order, if the value has a `columns` list next to its rows, as a query result does. */
  columns: string[]
}

/** Deep enough for `request.body.orders`. */
const DEPTH_MAX = 3

const isRow = (value: Json): value is Row => isObject(value) && !isFile(value) && !isStored(value)

const hasObjects = ({ items }: List) =>
  items.length > 0 && items.every((item) => isRow(item) || placeholderType(item) === "object")

function listsIn(value: Json | undefined, path: Path): List[] {
  if (Array.isArray(value)) return [{ path, items: value }]
  if (path.length === DEPTH_MAX) return []
  return childrenOf(value).flatMap(([key, part]) => listsIn(part, [...path, key]))
}

/** Return the only list named `rows`, else the only list of objects, else the only list. */
export function findList(value: Json | undefined): List | undefined {
  const all = listsIn(value, [])
  const candidates = [all.filter(({ path }) => path.at(-1) === "rows"), all.filter(hasObjects), all]
  return candidates.find((lists) => lists.length === 1)?.[0]
}

/** Return the main list of a value if it can be shown as a table. */
export function findRows(value: Json | undefined): Rows | undefined {
  const list = findList(value)
  const isTable = list?.items.every(isRow) && list.items.some((row) => Object.keys(row).length)
  if (!list || !isTable) return undefined
  const columns = childOf(list.path.slice(0, -1).reduce(childOf, value), "columns")
  const names = Array.isArray(columns) ? columns.filter((name) => typeof name === "string") : []
  return { ...(list as List<Row>), columns: names }
}

/** Return a copy of an object without the value at `path`, or undefined if nothing else remains. */
export function withoutPath(value: Json, [key, ...deeper]: Path): Json | undefined {
  if (key === undefined) return undefined
  const entries = childrenOf(value).flatMap(([name, part]) => {
    const rest = name === key ? withoutPath(part, deeper) : part
    return rest === undefined ? [] : [[name, rest]]
  })
  return entries.length ? Object.fromEntries(entries) : undefined
}
