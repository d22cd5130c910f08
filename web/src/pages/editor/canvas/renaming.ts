/** Other ids for steps, also where expressions name them: the node reads those, as it runs them. */

import { type Definition, type Place, post, type WorkflowNode } from "../../../api"
import { type Drawing, withPinsOf } from "../drawing"
import { type Fault, faultOf } from "../../../parts/useValidation"

export type Names = Record<string, string>

interface Renamed {
  definition: Definition
  /** Expressions that may still have an old id, and why. */
  doubts: Fault[]
}

/** All at once: `names` maps old ids to new ones. Throws what the node has against it. */
export async function renamed(definition: Definition, names: Names): Promise<Renamed> {
  const { workflow, left } = await post<{ workflow: Definition; left: Place[] }>(
    "/v1/workflows:rename-steps",
    {
      workflow: definition,
      steps: names,
    },
  )
  return { definition: workflow, doubts: left.map((place) => faultOf(place, workflow)) }
}

/** Whether two drawings have the same steps, wherever they stand. */
export const hasSameSteps = (one: Drawing, other: Drawing) =>
  one.steps.length === other.steps.length &&
  one.steps.every(({ data }, place) => data.node === other.steps[place].data.node)

/** A label that only repeats the id follows it. */
export function withLabel(node: WorkflowNode, names: Names): WorkflowNode {
  const label = node.data?.label
  const follows = typeof label === "string" && Object.hasOwn(names, label) && names[label] === node.id
  return follows ? { ...node, data: { ...node.data, label: node.id } } : node
}

/** The drawing with the nodes of its own definition under other ids. */
export function withNames(drawing: Drawing, { nodes }: Definition, names: Names): Drawing {
  const nameOf = (id: string) => (Object.hasOwn(names, id) ? names[id] : id)
  const edges = drawing.edges.map((edge) => {
    const [source, target] = [nameOf(edge.source), nameOf(edge.target)]
    return source === edge.source && target === edge.target ? edge : { ...edge, source, target }
  })
  const steps = drawing.steps.map((step, place) => {
    const node = withLabel(nodes![place], names)
    return { ...step, id: node.id, data: { node } }
  })
  return { ...drawing, steps, edges, rest: withPinsOf(drawing.rest, nameOf) }
}
