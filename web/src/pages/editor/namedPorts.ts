/** Gives a port to each edge that an edit would otherwise leave without one, on a step that chooses between ports. */

import {
  choosesPort,
  continuationPortOf,
  ALWAYS_PORT,
  groupBySource,
  languageVersionOf,
} from "../../graph/layout"
import type { EditorEdge, EditorGraph } from "./editorGraph"

/** Return the edges that the node refuses because they name no port. */
export function edgesWithoutPort({ steps, edges, rest }: EditorGraph): EditorEdge[] {
  const outgoing = groupBySource(edges)
  return steps.flatMap(({ id, data }) => {
    const own = outgoing.get(id) ?? []
    return choosesPort(data.node, own, languageVersionOf(rest))
      ? own.filter((edge) => !edge.sourceHandle)
      : []
  })
}

/** Return whether a change is an edit, as opposed to opening another workflow or switching the language version. */
function isEdit(before: EditorGraph, after: EditorGraph): boolean {
  const kept = new Set([...before.steps.map(({ data }) => data.node), ...before.edges.map(({ id }) => id)])
  return (
    before.rest.language === after.rest.language &&
    (after.steps.some(({ data }) => kept.has(data.node)) || after.edges.some(({ id }) => kept.has(id)))
  )
}

/**
 * Complete an edit by moving such edges to the step's first port, such as `approved`.
 *
 * An edge that already lacked its port is left alone, so that the user sees the error and decides what it means.
 */
export function withNamedPorts(before: EditorGraph, after: EditorGraph): EditorGraph {
  const found = new Set(edgesWithoutPort(after).map(({ id }) => id))
  if (!found.size || !isEdit(before, after)) return after
  for (const { id } of edgesWithoutPort(before)) found.delete(id)
  if (!found.size) return after
  const nodes = new Map(after.steps.map(({ id, data }) => [id, data.node]))
  const named = (edge: EditorEdge) => ({
    ...edge,
    sourceHandle: continuationPortOf(nodes.get(edge.source)!, 2) || ALWAYS_PORT, // if its result names the port
  })
  return { ...after, edges: after.edges.map((edge) => (found.has(edge.id) ? named(edge) : edge)) }
}
