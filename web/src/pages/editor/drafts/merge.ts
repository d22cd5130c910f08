/** The three-way merge of two definitions that share a base version, as pure functions. */

import type { Definition, WorkflowEdge, WorkflowNode } from "../../../api"
import { HEIGHT, WIDTH } from "../../../graph/layout"
import { edgeKey, sourceOf } from "../../../components/diff/definitionDiff"
import { byTarget, mergeKeyOrder, isReordered, keyOrders } from "../../../components/diff/keyOrder"
import { freeId } from "../editorGraph"
import { pinnedValues, withPinned } from "../test-runs/samples"
import { fieldOf, type Fields, isObject, definedKeys } from "./patch"

export type MergeSide = "mine" | "theirs"

/** A value that the two sides have changed differently. It is undefined for a side that has removed it. */
export interface MergeConflict {
  key: string
  /** The step ID, or empty for a field of the workflow itself. */
  step: string
  /** The field path, or empty if one side has removed the whole step. */
  field: string
  mine: unknown
  theirs: unknown
}

export interface MergeResult {
  /** The merged definition. Unresolved conflicts take the value of `mine`. */
  definition: Definition
  conflicts: MergeConflict[]
}

/** Position and size fields, which never cause a conflict. */
const LAYOUT_FIELDS = new Set(["position", "x", "y", "width", "height", "selected", "measured", "dragging"])
const SAMPLES_KEY = "_samples"
const NOTES_KEY = "_notes"

/** Compare two JSON values, ignoring the order of object keys. */
export function isDeepEqual(one: unknown, other: unknown): boolean {
  if (one === other) return true
  if (Array.isArray(one) && Array.isArray(other))
    return one.length === other.length && one.every((item, index) => isDeepEqual(item, other[index]))
  if (!isObject(one) || !isObject(other))
    return typeof one === "object" && JSON.stringify(one) === JSON.stringify(other)
  const names = definedKeys(one)
  return (
    names.length === definedKeys(other).length &&
    names.every((name) => isDeepEqual(one[name], fieldOf(other, name)))
  )
}

const withoutLayoutFields = (thing: unknown) =>
  isObject(thing)
    ? Object.fromEntries(Object.entries(thing).filter(([name]) => !LAYOUT_FIELDS.has(name)))
    : thing

export const withoutPins = ({ [SAMPLES_KEY]: _, ...rest }: Definition): Definition => rest

const STEP_LAYOUT_KEYS = [
  "position",
  "positionAbsolute",
  "width",
  "height",
  "selected",
  "measured",
  "dragging",
]
const WORKFLOW_LAYOUT_KEYS = [...STEP_LAYOUT_KEYS, "viewport", NOTES_KEY]

function withoutLayout(definition: Definition) {
  const without = (names: string[], thing: object | null) =>
    Object.fromEntries(Object.entries(thing ?? {}).filter(([name]) => !names.includes(name)))
  return {
    ...without(WORKFLOW_LAYOUT_KEYS, definition),
    nodes: definition.nodes?.map((node) => without(STEP_LAYOUT_KEYS, node)),
    edges: definition.edges?.map((edge) => edge && edgeKey(edge)),
  }
}

/** Return whether two definitions count as the same version, by the same rules that the server applies. */
export const areEquivalent = (one: Definition, other: Definition) =>
  isDeepEqual(withoutLayout(one), withoutLayout(other)) && isDeepEqual(keyOrders(one), keyOrders(other))

/**
 * Return the snapshot of a draft that a version was saved from, with or without its pinned values.
 *
 * The earliest match wins, so that values pinned after it count as new.
 */
export const findSavedSnapshot = (version: Definition, snapshots: Definition[]) =>
  snapshots.find((one) => isDeepEqual(one, version)) ??
  snapshots.find((one) => isDeepEqual(withoutPins(one), version))

const stepsOf = ({ nodes }: Definition) => new Map((nodes ?? []).map((node) => [node.id, node]))

/** Index the edges by a unique key. Two edges can be identical, for example when a value is added to itself. */
function edgesOf({ edges }: Definition): Map<string, WorkflowEdge> {
  const found = new Map<string, WorkflowEdge>()
  for (const edge of edges ?? []) {
    let key = `${edgeKey(edge)}\0${edge.targetHandle ?? ""}`
    while (found.has(key)) key += "\0"
    found.set(key, edge)
  }
  return found
}

/** Return whether no order of a step's incoming edges satisfies both sides. */
function hasInputOrderConflict(base: string[], mine: string[], theirs: string[]): boolean {
  const [inBase, inMine, has] = [base, mine, theirs].map((keys) => new Set(keys))
  const hasOwn = (keys: string[], ...others: Set<string>[]) =>
    keys.some((key) => !others.some((other) => other.has(key)))
  if (hasOwn(base, inMine, has) && hasOwn(mine, inBase, has) && hasOwn(theirs, inBase, inMine)) return true
  const [iMove, theyMove] = [isReordered(base, mine), isReordered(base, theirs)]
  if (iMove && theyMove && isReordered(mine, theirs)) return true
  const replaces = (keys: string[]) => hasOwn(base, new Set(keys)) && hasOwn(keys, inBase)
  return !isDeepEqual(mine, theirs) && ((iMove && replaces(theirs)) || (theyMove && replaces(mine)))
}

/** Return unused IDs for the draft's new steps that clash with new steps of `theirs`. Apply them before merging. */
export function renamesForMerge(
  base: Definition,
  mine: Definition,
  theirs: Definition,
): Record<string, string> {
  const [inBase, inMine, other] = [base, mine, theirs].map(stepsOf)
  const taken = new Set([...inBase.keys(), ...inMine.keys(), ...other.keys()])
  const edgesAt = ({ edges }: Definition, id: string) =>
    (edges ?? []).filter(({ source, target }) => source === id || target === id).map(edgeKey)
  const names: [string, string][] = []
  for (const [id, step] of inMine) {
    if (inBase.has(id) || !other.has(id)) continue
    if (
      isDeepEqual(withoutLayoutFields(step), withoutLayoutFields(other.get(id))) &&
      isDeepEqual(edgesAt(mine, id), edgesAt(theirs, id))
    )
      continue
    names.push([id, freeId(taken, id)])
    taken.add(names.at(-1)![1])
  }
  return Object.fromEntries(names)
}

class ThreeWayMerge {
  readonly conflicts: MergeConflict[] = []
  /** The steps that are retained, with their edges and pinned results, although one side removed them. */
  readonly restoredIds = new Set<string>()

  constructor(private readonly chosen: Record<string, MergeSide>) {}

  private choose(step: string, path: string[], mine: unknown, theirs: unknown): unknown {
    const key = JSON.stringify([step, ...path])
    this.conflicts.push({ key, step, field: path.join("."), mine, theirs })
    return this.chosen[key] === "theirs" ? theirs : mine
  }

  value(step: string, path: string[], base: unknown, mine: unknown, theirs: unknown): unknown {
    // Compare the key order too, because it determines the order of fields in forms.
    const [inBase, inMine, has] = [base, mine, theirs].map((side) => JSON.stringify(side))
    if (inBase === has || inMine === has) return mine
    if (inBase === inMine) return theirs
    const isNote = !step && path[0] === NOTES_KEY
    if (LAYOUT_FIELDS.has(path.at(-1)!) && path.length === (isNote ? 3 : step ? 1 : 0)) return mine
    if (isNote && path.length === 1) return this.notes(base, mine, theirs)
    const isPins = !step && path[0] === SAMPLES_KEY
    const isGroup = isPins && path.length < 3 // a missing group of pins counts as empty
    const [one, other] = [mine, theirs].map((side) => (isGroup ? (side ?? {}) : side))
    if (isObject(one) && isObject(other) && (!isPins || isGroup)) {
      const fields = this.fields(step, path, isObject(base) ? base : {}, one, other)
      return isGroup && !definedKeys(fields).length ? undefined : fields
    }
    if (isDeepEqual(base, theirs) || isDeepEqual(mine, theirs)) return mine
    return isDeepEqual(base, mine) ? theirs : this.choose(step, path, mine, theirs)
  }

  fields(step: string, path: string[], ...sides: [Fields, Fields, Fields]): Fields {
    const merged = mergeKeyOrder(...sides.map(definedKeys)).map((name) => {
      const [base, mine, theirs] = sides.map((side) => fieldOf(side, name))
      return [name, this.value(step, [...path, name], base, mine, theirs)] as const
    })
    return Object.fromEntries(merged.filter(([, value]) => value !== undefined))
  }

  /** Merge notes by ID. Two different new notes with the same ID are both retained. */
  private notes(...sides: unknown[]): unknown {
    const lists = sides.map((side) => side ?? [])
    const isKeyed = (list: unknown) =>
      Array.isArray(list) && list.every((note) => typeof note?.id === "string")
    if (!lists.every(isKeyed)) return this.choose("", [NOTES_KEY], sides[1], sides[2])
    const [base, mine, theirs] = lists.map(
      (list) => new Map((list as Fields[]).map((one) => [`${one.id}`, one])),
    )
    const taken = new Set([...mine.keys(), ...theirs.keys()])
    const notes = mergeKeyOrder(base.keys(), mine.keys(), theirs.keys()).flatMap((id) => {
      const [inBase, one, other] = [base.get(id), mine.get(id), theirs.get(id)]
      if (!inBase && one && other && !isDeepEqual(one, other)) {
        const free = freeId(taken, id)
        taken.add(free)
        return [other, { ...one, id: free }]
      }
      if (
        inBase &&
        !(one && other) &&
        isDeepEqual(withoutLayoutFields(inBase), withoutLayoutFields(one ?? other))
      )
        return []
      return this.value("", [NOTES_KEY, id], inBase, one, other) ?? []
    })
    return notes.length ? notes : undefined
  }

  /** Record a conflict over a step's incoming edges, and return those of the chosen side. */
  private inputs(step: string, mine: string[], theirs: string[]): string[] {
    const own = mine.map(sourceOf)
    return this.choose(step, ["inputs"], own, theirs.map(sourceOf)) === own ? mine : theirs
  }

  graph(...sides: Definition[]): Pick<Definition, "nodes" | "edges"> {
    const [base, mine, theirs] = sides.map(stepsOf)
    const [baseEdges, myEdges, theirEdges] = sides.map(edgesOf)
    const endsOfNew = (edges: Map<string, WorkflowEdge>) =>
      new Set([...edges].flatMap(([key, { source, target }]) => (baseEdges.has(key) ? [] : [source, target])))
    const [iUse, theyUse] = [endsOfNew(myEdges), endsOfNew(theirEdges)]
    const { restoredIds } = this
    const nodes = mergeKeyOrder(base.keys(), mine.keys(), theirs.keys()).flatMap((id): WorkflowNode[] => {
      const [inBase, one, other] = [base.get(id), mine.get(id), theirs.get(id)]
      if (one && other) return [this.value(id, [], inBase, one, other) as WorkflowNode]
      const left = (one ?? other)!
      if (!inBase) return [left]
      if (
        isDeepEqual(withoutLayoutFields(inBase), withoutLayoutFields(left)) &&
        !(one ? iUse : theyUse).has(id)
      )
        return []
      if (!this.choose(id, [], one, other)) return []
      restoredIds.add(id)
      return [left]
    })
    const ids = new Set(nodes.map(({ id }) => id))
    const isGone = (id: string) => base.has(id) && !ids.has(id)
    const all = new Map(
      mergeKeyOrder(baseEdges.keys(), myEdges.keys(), theirEdges.keys()).flatMap((key) => {
        const [inBase, one, other] = [baseEdges.get(key), myEdges.get(key), theirEdges.get(key)]
        const edge = one && other && isDeepEqual(inBase, one) ? other : (one ?? other)!
        return [edge.source, edge.target].some(isGone) ? [] : [[key, edge] as const]
      }),
    )
    const stays = (key: string) => {
      if (!baseEdges.has(key) || (myEdges.has(key) && theirEdges.has(key))) return true
      const { source, target } = baseEdges.get(key)!
      return [source, target].some((id) => restoredIds.has(id) && !(myEdges.has(key) ? theirs : mine).has(id))
    }
    const inputs = [baseEdges, myEdges, theirEdges].map(byTarget)
    const inPlaceOf = new Map<string, WorkflowEdge>()
    for (const [step, keys] of byTarget(all)) {
      const [had, one, other] = inputs.map((side) => side.get(step) ?? [])
      const order = hasInputOrderConflict(had, one, other)
        ? this.inputs(step, one, other)
        : mergeKeyOrder(had, one, other).filter(stays)
      const orderedIds = new Set(order)
      const places = keys.filter((key) => orderedIds.has(key))
      order.flatMap((key) => all.get(key) ?? []).forEach((edge, index) => inPlaceOf.set(places[index], edge))
    }
    const edges = [...all.keys()].flatMap((key) => inPlaceOf.get(key) ?? [])
    return {
      nodes: separateNewSteps(nodes, (id) => !base.has(id) && !(mine.has(id) && theirs.has(id)), mine),
      edges,
    }
  }
}

/** Move new steps down if they overlap the other side's steps, as when both add a step after the same one. */
function separateNewSteps(
  nodes: WorkflowNode[],
  isNew: (id: string) => boolean,
  mine: Map<string, WorkflowNode>,
) {
  const placed = nodes.filter(({ id }) => !isNew(id))
  const moved = new Map<string, WorkflowNode>()
  for (const node of nodes.filter(({ id, position }) => isNew(id) && position)) {
    const position = { ...node.position! }
    const isInTheWay = ({ id, position: there }: WorkflowNode) =>
      !!there &&
      (moved.has(id) || mine.has(id) !== mine.has(node.id) || position.y !== node.position!.y) &&
      Math.abs(there.x - position.x) < WIDTH &&
      Math.abs(there.y - position.y) < HEIGHT
    while (placed.some(isInTheWay)) position.y += HEIGHT + 22
    if (position.y !== node.position!.y) moved.set(node.id, { ...node, position })
    placed.push(moved.get(node.id) ?? node)
  }
  return nodes.map((node) => moved.get(node.id) ?? node)
}

/** Merge `mine` and `theirs`. `chosen` holds the user's resolutions, by conflict key. */
export function mergeDefinitions(
  base: Definition,
  mine: Definition,
  theirs: Definition,
  chosen: Record<string, MergeSide> = {},
): MergeResult {
  const merge = new ThreeWayMerge(chosen)
  const graph = merge.graph(base, mine, theirs)
  const [inBase, stay] = [base, graph].map(stepsOf)
  /** A pinned result follows its step. Removing the step does not count as unpinning, and adds no conflict. */
  const restOf = (side: Definition) => {
    const { nodes: _, edges: __, ...rest } = side
    const [has, own] = [stepsOf(side), Object.entries(pinnedValues(side, "results"))]
    const restored = Object.entries(pinnedValues(base, "results")).filter(
      ([id]) => merge.restoredIds.has(id) && !has.has(id),
    )
    const left = own.filter(([id]) => stay.has(id) || !inBase.has(id))
    const isUnchanged = !restored.length && left.length === own.length
    return isUnchanged ? rest : withPinned(rest, "results", Object.fromEntries([...left, ...restored]))
  }
  const rest = merge.fields("", [], restOf(base), restOf(mine), restOf(theirs))
  return { definition: { ...rest, ...graph }, conflicts: merge.conflicts }
}
