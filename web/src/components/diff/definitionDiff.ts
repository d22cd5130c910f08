/** Pure functions that compare two definitions, producing a combined graph and a list of changed fields. */

import { functionStepOf, sourceFilesOf } from "../../code/source"
import { pluralize } from "../../format"
import { isLongNumber } from "../../json"
import type { Definition, Json, WorkflowEdge, WorkflowNode } from "../../api"
import { type ClassificationChange, diffClassification } from "./classificationDiff"
import { byTarget, isReordered, keyOrders } from "./keyOrder"

export type DiffStatus = "added" | "removed" | "changed"

export interface FieldChange {
  step: string // Empty for a field of the workflow itself.
  field: string
  before: Json | undefined
  after: Json | undefined
}

export interface DefinitionDiff {
  /** The new definition, plus the removed steps and edges in their old positions. */
  union: Definition
  steps: Map<string, DiffStatus>
  edges: Map<string, DiffStatus>
  changes: FieldChange[]
  /** The changed source files of a code workflow. A file that one version lacks is empty there. */
  files: { name: string; before: string; after: string }[]
  classificationChanges: ClassificationChange[]
}

const IGNORED = new Set(["nodes", "edges", "position", "width", "height", "selected", "measured", "dragging"])
/** Opaque template fields to hide. The template's version and parameter values already show what changed. */
const UNREADABLE = new Set(["_template.base", "_template.hash"])

/** The fields of a code workflow whose changes the diff of its source shows. */
const SHOWN_AS_SOURCE = ["source", "location"]

export const edgeKey = (edge: WorkflowEdge) =>
  `${edge.source}\0${edge.sourceHandle ?? edge.condition ?? ""}\0${edge.target}`

/** Return the source in an edge key: `check`, or `check.true` if it has a port. */
export const sourceOf = (key: string) => key.split("\0", 2).filter(Boolean).join(".")

const isObject = (value: unknown): value is Record<string, Json> =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !isLongNumber(value as Json)

/** Return the changed fields by dotted path. Objects are compared recursively, and arrays as a whole. */
export function diffFields(
  before: unknown,
  after: unknown,
  step: string,
  path = "",
  ignored = IGNORED,
): FieldChange[] {
  if (isObject(before) && isObject(after))
    return [...new Set([...Object.keys(before), ...Object.keys(after)])]
      .filter((name) => path || !ignored.has(name))
      .flatMap((name) => diffFields(before[name], after[name], step, path ? `${path}.${name}` : name))
  if (JSON.stringify(before) === JSON.stringify(after)) return []
  return [{ step, field: path, before: before as Json, after: after as Json }]
}

/** Yield the changes of order that affect the workflow's behavior. */
function* reordered(...sides: [Definition, Definition]): Iterable<FieldChange> {
  const [oldIds, ids] = sides.map(({ nodes }) => (nodes ?? []).map(({ id }) => id))
  if (isReordered(oldIds, ids)) yield { step: "", field: "order of steps", before: oldIds, after: ids }
  const [oldInputs, inputs] = sides.map(({ edges }) =>
    byTarget((edges ?? []).map((edge) => [edgeKey(edge), edge] as const)),
  )
  for (const [step, keys] of inputs) {
    const had = oldInputs.get(step) ?? []
    if (isReordered(had, keys))
      yield { step, field: "order of inputs", before: had.map(sourceOf), after: keys.map(sourceOf) }
  }
  const [oldOrders, orders] = sides.map(keyOrders)
  for (const [place, after] of Object.entries(orders)) {
    const [step, ...path] = JSON.parse(place) as string[]
    const before = oldOrders[place] ?? []
    if (isReordered(before, after)) yield { step, field: `order of ${path.join(".")}`, before, after }
  }
}

export function diffDefinitions(before: Definition, after: Definition): DefinitionDiff {
  const old = new Map((before.nodes ?? []).map((node) => [node.id, node]))
  const steps = new Map<string, DiffStatus>()
  const isCode = !!(functionStepOf(before) ?? functionStepOf(after))
  const ignored = isCode ? new Set([...IGNORED, ...SHOWN_AS_SOURCE]) : IGNORED
  const [oldFiles, newFiles] = [before, after].map((side) => sourceFilesOf(isCode ? side : undefined))
  const files = [...new Set([...newFiles.keys(), ...oldFiles.keys()])]
    .map((name) => ({ name, before: oldFiles.get(name) ?? "", after: newFiles.get(name) ?? "" }))
    .filter((file) => file.before !== file.after)
  const changes = diffFields(before, after, "", "", ignored).filter(({ field }) => !UNREADABLE.has(field))
  for (const node of after.nodes ?? []) {
    const known = old.get(node.id)
    old.delete(node.id)
    const found = known ? diffFields(known, node, node.id, "", ignored) : []
    changes.push(...found)
    if (!known) steps.set(node.id, "added")
    else if (found.length) steps.set(node.id, "changed")
  }
  for (const change of reordered(before, after)) {
    changes.push(change)
    if (change.step && !steps.has(change.step)) steps.set(change.step, "changed")
  }
  const removed: WorkflowNode[] = [...old.values()]
  for (const { id } of removed) steps.set(id, "removed")
  const edges = new Map<string, DiffStatus>()
  const known = new Set((before.edges ?? []).map(edgeKey))
  for (const edge of after.edges ?? []) if (!known.delete(edgeKey(edge))) edges.set(edgeKey(edge), "added")
  for (const key of known) edges.set(key, "removed")
  const union = {
    ...after,
    nodes: [...(after.nodes ?? []), ...removed],
    edges: [
      ...(after.edges ?? []),
      ...(before.edges ?? []).filter((edge) => edges.get(edgeKey(edge)) === "removed"),
    ],
  }
  return { union, steps, edges, changes, files, classificationChanges: diffClassification(before, after) }
}

/** Return a step's appearance in the combined graph. */
export function diffStepStyle({ steps, classificationChanges }: DefinitionDiff, id: string) {
  const own = classificationChanges.find(({ step }) => step === id)
  return { mark: steps.get(id), classes: own && `${own.what.split(" ")[0]}: ${own.after || "not set"}` }
}

/** Summarize a diff in one line, such as "1 field changed, 2 edges added". */
export function summarizeDiff({ changes, files, steps, edges }: DefinitionDiff): string {
  const count = (statuses: Map<string, DiffStatus>, status: DiffStatus, what: string) => {
    const found = [...statuses.values()].filter((mark) => mark === status).length
    return found && `${pluralize(found, what)} ${status}`
  }
  const parts = [
    files.length && `${pluralize(files.length, "source file")} changed`,
    changes.length && `${pluralize(changes.length, "field")} changed`,
    count(steps, "added", "step"),
    count(steps, "removed", "step"),
    count(edges, "added", "edge"),
    count(edges, "removed", "edge"),
  ]
  return parts.filter(Boolean).join(", ") || "layout changes only"
}
