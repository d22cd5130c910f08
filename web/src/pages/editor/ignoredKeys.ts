/** Renames an unknown key to start with `_`, so that the node accepts the workflow and no data is lost. */

import { OWN_KEY } from "../../components/useValidation"
import { isUndoEdge } from "../../graph/handlers"
import { type EditorGraph, withStep } from "./editorGraph"

/** Rename the key at a path such as `owner`, `nodes[3].owner` or `edges[0].owner`. */
export function withIgnoredKey(graph: EditorGraph, path: string): EditorGraph {
  const [, list, index, key] = OWN_KEY.exec(path)!
  const renamed = <T extends object>(owner: T) =>
    Object.fromEntries(
      Object.entries(owner).map(([name, value]) => [name === key ? `_${key}` : name, value]),
    ) as T
  if (!list) return { ...graph, rest: renamed(graph.rest) }
  if (list === "nodes") return withStep(graph, renamed(graph.steps[Number(index)].data.node))
  const edge = graph.edges.filter((one) => !isUndoEdge(one))[Number(index)]
  const next = { ...edge, data: { edge: renamed(edge.data.edge) } }
  return { ...graph, edges: graph.edges.map((one) => (one === edge ? next : one)) }
}
