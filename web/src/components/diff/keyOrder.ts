/** Where the order in a definition counts. Pure. */

import type { Definition } from "../../api"

/** Whether the keys that both have are in another order. */
export function isReordered(before: string[], after: string[]): boolean {
  const [had, have] = [new Set(before), new Set(after)]
  const left = before.filter((key) => have.has(key))
  const right = after.filter((key) => had.has(key))
  return left.length !== right.length || right.some((key, place) => key !== left[place])
}

/** All keys of both: in my order if I have changed it, else in theirs. What only the other side has stays before the
 * key that follows it there. As `_in_order` in node/language/versions/three_way_merge.py. */
export function mergeKeyOrder(...sides: Iterable<string>[]): string[] {
  const [base, mine, theirs] = sides.map((side) => [...side])
  const [leading, other] = isReordered(base, mine) ? [mine, theirs] : [theirs, mine]
  const places = new Map(base.map((key, place) => [key, place]))
  // A new key stays on its side of the old ones: where each has replaced one operand, they do not change places.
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

/** The keys that are not `shared`, by the shared one that follows them; null: the end. */
function runsOf(keys: string[], shared: Set<string>) {
  const runs = new Map<string | null, string[]>()
  const run: string[] = []
  for (const key of keys) {
    if (shared.has(key)) runs.set(key, run.splice(0))
    else run.push(key)
  }
  return runs.set(null, run)
}

/** Of edges with their keys: the keys by the step that gets them as inputs, in the order of its operands. */
export function byTarget(edges: Iterable<readonly [string, { target: string }]>) {
  const found = new Map<string, string[]>()
  for (const [key, { target }] of edges) {
    if (!found.has(target)) found.set(target, [])
    found.get(target)!.push(key)
  }
  return found
}

/** Keys that may become columns or elements of XML, by the JSON of `[step, ...path]`. As `key_orders` in
 * node/language/versions/fingerprint.py. */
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
