/** Sets the `items` of a loop when it is connected to a step that outputs a list, such as a query. */

import type { Json, WorkflowNode } from "../../api"
import { UNDO_PORT } from "../../graph/handlers"
import { type EditorEdge, type EditorGraph, withStep } from "./editorGraph"
import { findList } from "./fields/lists"
import { arrayIn, pathText } from "./fields/paths"

/** These ports pass on something other than the step's output. */
const PORTS_WITHOUT_OUTPUT = new Set(["error", "item", "body", "remind", UNDO_PORT])

export const isLoopWithoutItems = ({ type, data }: WorkflowNode) =>
  type === "for_each" && data?.items === undefined

/** Return the template for the main list of a loop's input. Undefined if there is none, or if the engine finds it. */
export function itemsTemplateFor(input: Json | undefined): string | undefined {
  const list = arrayIn(input) ? undefined : findList(input)
  return list && `{{ ${pathText(["input", ...list.path])} }}`
}

/** Return whether an edit connected this edge to the graph, as opposed to loading, pasting or renaming its steps. */
function isNewConnection(edge: EditorEdge, before: EditorGraph, after: EditorGraph): boolean {
  const nodeIn = ({ steps }: EditorGraph, id: string) => steps.find((step) => step.id === id)?.data.node
  const old = before.edges.find(({ id }) => id === edge.id)
  if (old) return old.target !== edge.target && !!nodeIn(after, old.target)
  return [edge.source, edge.target].some((id) => nodeIn(before, id) === nodeIn(after, id))
}

/**
 * Complete an edit by setting the `items` of each loop that it connected. Existing `items` are never changed.
 *
 * `outputsOf` returns the known outputs of a step, most reliable first.
 */
export function withLoopItems(
  before: EditorGraph,
  after: EditorGraph,
  outputsOf: (node: WorkflowNode) => (Json | undefined)[],
): EditorGraph {
  if (after.rest.language !== 2 || after.edges === before.edges) return after
  const loops = after.steps.map(({ data }) => data.node).filter(isLoopWithoutItems)
  return loops.reduce((graph, loop) => {
    const [edge, another] = after.edges.filter(({ target }) => target === loop.id)
    if (!edge || another || PORTS_WITHOUT_OUTPUT.has(edge.sourceHandle ?? "")) return graph
    const source = after.steps.find(({ id }) => id === edge.source)
    if (!source || !isNewConnection(edge, before, after)) return graph
    const items = itemsTemplateFor(outputsOf(source.data.node).find((one) => arrayIn(one) ?? findList(one)))
    return items ? withStep(graph, { ...loop, data: { ...loop.data, items } }) : graph
  }, after)
}
