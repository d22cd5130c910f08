/** Other ids for steps, also where expressions name them: the node reads those, as it runs them. */

import { type Definition, type ProblemLocation, post, type WorkflowNode } from "../../../api"
import { type Drawing, remapPinnedResults } from "../drawing"
import { type ValidationIssue, toValidationIssue } from "../../../components/useValidation"

export type StepRenames = Record<string, string>

interface RenameResult {
  definition: Definition
  /** Expressions that may still have an old id, and why. */
  doubts: ValidationIssue[]
}

/** All at once: `names` maps old ids to new ones. Throws what the node has against it. */
export async function renameSteps(definition: Definition, names: StepRenames): Promise<RenameResult> {
  const { workflow, left } = await post<{ workflow: Definition; left: ProblemLocation[] }>(
    "/v1/workflows:rename-steps",
    {
      workflow: definition,
      steps: names,
    },
  )
  return { definition: workflow, doubts: left.map((place) => toValidationIssue(place, workflow)) }
}

/** Whether two drawings have the same steps, wherever they stand. */
export const hasSameSteps = (one: Drawing, other: Drawing) =>
  one.steps.length === other.steps.length &&
  one.steps.every(({ data }, place) => data.node === other.steps[place].data.node)

/** A label that only repeats the id follows it. */
export function withRenamedLabel(node: WorkflowNode, names: StepRenames): WorkflowNode {
  const label = node.data?.label
  const follows = typeof label === "string" && Object.hasOwn(names, label) && names[label] === node.id
  return follows ? { ...node, data: { ...node.data, label: node.id } } : node
}

/** The drawing with the nodes of its own definition under other ids. */
export function withRenamedSteps(drawing: Drawing, { nodes }: Definition, names: StepRenames): Drawing {
  const nameOf = (id: string) => (Object.hasOwn(names, id) ? names[id] : id)
  const edges = drawing.edges.map((edge) => {
    const [source, target] = [nameOf(edge.source), nameOf(edge.target)]
    return source === edge.source && target === edge.target ? edge : { ...edge, source, target }
  })
  const steps = drawing.steps.map((step, place) => {
    const node = withRenamedLabel(nodes![place], names)
    return { ...step, id: node.id, data: { node } }
  })
  return { ...drawing, steps, edges, rest: remapPinnedResults(drawing.rest, nameOf) }
}
