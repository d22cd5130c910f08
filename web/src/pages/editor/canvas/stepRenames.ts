/** Renames steps, including references in expressions. The server does the parsing, as it does for a run. */

import { type Definition, type ProblemLocation, post, type WorkflowNode } from "../../../api"
import { type EditorGraph, remapStepReferences } from "../editorGraph"
import { type ValidationIssue, toValidationIssue } from "../../../components/useValidation"

export type StepRenames = Record<string, string>

interface RenameResult {
  definition: Definition
  /** Warnings about expressions that may still contain an old ID. */
  warnings: ValidationIssue[]
}

/** Rename several steps at once. `names` maps old IDs to new ones. Throws if the server rejects the request. */
export async function renameSteps(definition: Definition, names: StepRenames): Promise<RenameResult> {
  const { workflow, left } = await post<{ workflow: Definition; left: ProblemLocation[] }>(
    "/v1/workflows:rename-steps",
    {
      workflow: definition,
      steps: names,
    },
  )
  return { definition: workflow, warnings: left.map((place) => toValidationIssue(place, workflow)) }
}

/** Return whether two canvas states have the same steps, ignoring their positions. */
export const hasSameSteps = (one: EditorGraph, other: EditorGraph) =>
  one.steps.length === other.steps.length &&
  one.steps.every(({ data }, place) => data.node === other.steps[place].data.node)

/** Update a step's label if it only repeats the old ID. */
export function withRenamedLabel(node: WorkflowNode, names: StepRenames): WorkflowNode {
  const label = node.data?.label
  const follows = typeof label === "string" && Object.hasOwn(names, label) && names[label] === node.id
  return follows ? { ...node, data: { ...node.data, label: node.id } } : node
}

/** Apply the definition that `renameSteps` returned to the canvas, and update the edges and pinned results. */
export function withRenamedSteps(graph: EditorGraph, { nodes }: Definition, names: StepRenames): EditorGraph {
  const nameOf = (id: string) => (Object.hasOwn(names, id) ? names[id] : id)
  const edges = graph.edges.map((edge) => {
    const [source, target] = [nameOf(edge.source), nameOf(edge.target)]
    return source === edge.source && target === edge.target ? edge : { ...edge, source, target }
  })
  const steps = graph.steps.map((step, place) => {
    const node = withRenamedLabel(nodes![place], names)
    return { ...step, id: node.id, data: { node } }
  })
  return { ...graph, steps, edges, rest: remapStepReferences(graph.rest, nameOf) }
}
