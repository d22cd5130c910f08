/** Draws a workflow's triggers before its first steps. They are not part of the definition, and cannot be selected. */

import { type Edge, Handle, type Node, type NodeProps, Position } from "@xyflow/react"
import type { LucideIcon } from "lucide-react"
import { memo } from "react"
import { GAP, HEIGHT, WIDTH } from "./layout"
import { stepGeometry } from "./StepNode"

export interface TriggerBox {
  name: string
  /** The label of the trigger's kind, such as "Webhook". */
  kind: string
  icon: LucideIcon
  summary: string
  paused: boolean
  onOpen: () => void
}

export type TriggerNodeType = Node<{ trigger: TriggerBox; ports: string[] }, "trigger">

/** The prefix of trigger IDs. It cannot clash with a step ID, because the editor trims spaces from those. */
const ID_PREFIX = " trigger "
const PORTS = [""]
const EDGES_MAX = 200
const INERT = { selectable: false, focusable: false, deletable: false }

/** Return a column of trigger nodes to the left of the steps, and their edges to the steps that have no predecessor. */
export function triggerElements(triggers: TriggerBox[], steps: Node[], stepEdges: Edge[]) {
  if (!triggers.length || !steps.length) return { nodes: [], edges: [] }
  const targets = new Set(stepEdges.map(({ target }) => target))
  const first = steps.filter(({ id, data }) => !targets.has(id) && !data.phase)
  const middles = (first.length ? first : steps).map(({ position, height }) => position.y + height! / 2)
  const x = Math.min(...steps.map(({ position }) => position.x)) - WIDTH - GAP.x
  const top = (Math.min(...middles) + Math.max(...middles) - triggers.length * (HEIGHT + GAP.y) + GAP.y) / 2
  const nodes = triggers.map((trigger, index): TriggerNodeType => ({
    id: ID_PREFIX + trigger.name,
    type: "trigger",
    position: { x, y: top + index * (HEIGHT + GAP.y) },
    data: { trigger, ports: PORTS },
    draggable: false,
    ...INERT,
    ...stepGeometry({ ports: PORTS }),
  }))
  const edges = nodes.flatMap(({ id, data: { trigger } }) =>
    first.slice(0, Math.ceil(EDGES_MAX / nodes.length)).map((step): Edge => ({
      id: `${id} ${step.id}`,
      source: id,
      target: step.id,
      className: "of-trigger",
      ariaLabel: `Trigger ${trigger.name} starts ${step.id}`,
      ...INERT,
    })),
  )
  return { nodes, edges }
}

export const TriggerNode = memo(
  function TriggerNode({ data }: NodeProps<TriggerNodeType>) {
    const { name, kind, icon: Icon, summary, paused, onOpen } = data.trigger
    return (
      <button
        className="step trigger"
        style={{ height: HEIGHT }}
        title={summary}
        aria-haspopup="dialog"
        onClick={onOpen}
      >
        <span className="mark">
          <Icon size={15} aria-hidden="true" />
        </span>
        <span className="names">
          <b>{name}</b>
          <small>{summary}</small>
        </span>
        <span className="about at-top">{paused ? `${kind} (paused)` : kind}</span>
        <Handle type="source" position={Position.Right} isConnectable={false} />
      </button>
    )
  },
  (a, b) => a.data.trigger === b.data.trigger,
)
