/** Pure functions that compare and merge the parts of a definition whose order matters. */

import type { Definition } from "../../api"

/** Return whether the keys that both lists share are in a different order. */
export function isReordered(before: string[], after: string[]): boolean {
  const [had, have] = [new Set(before), new Set(after)]
  const left = before.filter((key) => have.has(key))
  const right = after.filter((key) => had.has(key))
  return left.length !== right.length || right.some((key, place) => key !== left[place])
}

/**
 * Three-way merge the key orders `base`, `mine` and `theirs`. Must match the Python merge in workflow/versions.
 *
 * The order of `mine` wins if it differs from `base`; otherwise `theirs` wins. A key that only the other side has
 * stays before the key that follows it there.
 */
export function mergeKeyOrder(...sides: Iterable<string>[]): string[] {
  const [base, mine, theirs] = sides.map((side) => [...side])
  const [leading, other] = isReordered(base, mine) ? [mine, theirs] : [theirs, mine]
  const places = new Map(base.map((key, place) => [key, place]))
  // New keys retain their position relative to the old ones, so operands are not swapped when each side replaces
  // one.
  const ranked = (run: string[]) => {
    let rank = base.length
    return run
      .toReversed()
      .map((key) => ({ key, rank: (rank = Math.min(rank, places.get(key) ?? rank)) }))
      .reverse()
  }
  const others = runsOf(other, new Set(leading))
  return [...runsOf(leading, new Set(other))].flatMap(([next, run]) =>
    [...ranked(run), ...ranked(others.get(next)!)]
      .sort((one, two) => one.rank - two.rank)
      .map(({ key }) => key)
      .concat(next ?? []),
  )
}

/** Group the keys that are not in `shared` by the next shared key, or by null at the end of the list. */
function runsOf(keys: string[], shared: Set<string>) {
  const runs = new Map<string | null, string[]>()
  const run: string[] = []
  for (const key of keys) {
    if (shared.has(key)) runs.set(key, run.splice(0))
    else run.push(key)
  }
  return runs.set(null, run)
}

/** Group edge keys by target step, preserving the order of each step's operands. */
export function byTarget(edges: Iterable<readonly [string, { target: string }]>) {
  const found = new Map<string, string[]>()
  for (const [key, { target }] of edges) {
    if (!found.has(target)) found.set(target, [])
    found.get(target)!.push(key)
  }
  return found
}

/**
 * Return the order of keys that may become columns or XML elements, keyed by the JSON of `[step, ...path]`. Mirrors
 * `key_orders` in workflow/versions.
 */
export function keyOrders({ language, nodes, inputs }: Definition): Record<string, string[]> {
  const isOrderSensitive = nodes?.some((node) => {
    if (node?.type !== "format" || !node.data) return false
    const kind = `${node.data.output_type}`.toUpperCase()
    return ["CSV", "TSV", "EXCEL"].includes(kind)
      ? node.data.columns == null
      : !["JSON", "JSONL", "YAML"].includes(kind)
  })
  const found: Record<string, string[]> = {}
  if (language !== 2 || !isOrderSensitive) return found
  const visit = (value: unknown, ...place: string[]) => {
    if (!value || typeof value !== "object") return
    if (!Array.isArray(value)) found[JSON.stringify(place)] = Object.keys(value)
    for (const [key, each] of Object.entries(value)) visit(each, ...place, key)
  }
  for (const [name, input] of Object.entries(inputs ?? {}))
    visit(input?.default, "", "inputs", name, "default")
  for (const node of nodes!)
    for (const [field, value] of Object.entries(node?.data ?? {})) visit(value, node.id, "data", field)
  return found
}
