/** Pure functions that diff and patch JSON values. A patch is about as large as the change. */

import type { Json } from "../../../api"
import { isLongNumber } from "../../../json"

export type Fields = Record<string, unknown>

/** A part of a patched array: a run of old items, one changed old item, or a new item. */
type ArraySegment = [from: number, count: number] | [from: number, patch: Patch] | [value: unknown]

export type Patch =
  | { is: unknown }
  /** `names` lists all keys of the result. It is present only if the keys or their order have changed. */
  | { fields: [name: string, patch: Patch][]; names?: string[] }
  | { items: ArraySegment[] }

export const isObject = (value: unknown): value is Fields =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !isLongNumber(value as Json)

/** Return the keys that JSON would serialize: those whose value is not undefined. */
export const definedKeys = (value: Fields) => Object.keys(value).filter((name) => value[name] !== undefined)

export const fieldOf = (value: Fields, name: string) => (Object.hasOwn(value, name) ? value[name] : undefined)

const keyOf = (item: unknown) =>
  isObject(item) && typeof item.id === "string" ? `id ${item.id}` : JSON.stringify(item)

/** Return the patch from `before` to `after`, or undefined if they are equal, including their key order. */
export function createPatch(before: unknown, after: unknown): Patch | undefined {
  if (before === after) return undefined
  if (isObject(before) && isObject(after)) return diffObjects(before, after)
  if (Array.isArray(before) && Array.isArray(after)) return diffArrays(before, after)
  const isSame = isLongNumber(after as Json) && JSON.stringify(before) === JSON.stringify(after)
  return isSame ? undefined : { is: after ?? null }
}

function diffObjects(before: Fields, after: Fields): Patch | undefined {
  const [oldNames, names] = [definedKeys(before), definedKeys(after)]
  const fields: [string, Patch][] = []
  for (const name of names) {
    const patch = createPatch(fieldOf(before, name), after[name])
    if (patch) fields.push([name, patch])
  }
  if (oldNames.length !== names.length || oldNames.some((name, index) => name !== names[index]))
    return { fields, names }
  return fields.length ? { fields } : undefined
}

function diffArrays(before: unknown[], after: unknown[]): Patch | undefined {
  const items: ArraySegment[] = []
  let indexByKey: Map<string, number> | undefined
  let next = 0
  for (const item of after) {
    let from = next
    let patch = from < before.length ? createPatch(before[from], item) : { is: item }
    if (patch && (from >= before.length || keyOf(before[from]) !== keyOf(item))) {
      indexByKey ??= new Map(before.map((one, index) => [keyOf(one), index]))
      from = indexByKey.get(keyOf(item)) ?? -1
      patch = from < 0 ? patch : createPatch(before[from], item)
    }
    const last = items.at(-1)
    if (from < 0) items.push([item])
    else if (patch) items.push([from, patch])
    else if (last?.length === 2 && typeof last[1] === "number" && last[0] + last[1] === from) last[1]++
    else items.push([from, 1])
    if (from >= 0) next = from + 1
  }
  const [[from, count] = [0, 0]] = items
  return items.length < 2 && from === 0 && count === before.length ? undefined : { items }
}

/** Apply a patch, sharing the unchanged parts with `before`. May throw if the patch was made for another value. */
export function applyPatch(before: unknown, patch: Patch | null | undefined): unknown {
  if (!patch) return before
  if ("is" in patch) return patch.is
  if ("items" in patch)
    return patch.items.flatMap((segment) => {
      if (segment.length === 1) return segment
      const [from, countOrPatch] = segment
      const list = before as unknown[]
      return typeof countOrPatch === "number"
        ? list.slice(from, from + countOrPatch)
        : [applyPatch(list[from], countOrPatch)]
    })
  const fields = new Map(patch.fields)
  return Object.fromEntries(
    (patch.names ?? definedKeys(before as Fields)).map((name) => [
      name,
      applyPatch(fieldOf(before as Fields, name), fields.get(name)),
    ]),
  )
}
