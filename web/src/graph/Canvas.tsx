/** A definition, drawn; read only. Who uses it says how each step looks. */

import { Background, Controls, type Edge, MiniMap, ReactFlow } from "@xyflow/react"
import { useMemo, useRef } from "react"
import type { Definition, WorkflowEdge } from "../api"
import { EDGE_TYPES } from "./FlowEdge"
import { ALL_DRAWN_MAX, FIT, useFitting } from "./fitting"
import { bySource, drawnPortOf, ERROR, levelOf, portOf, portsInOrder, positionsOf } from "./layout"
import { passingOf } from "./passing"
import { isSame, NODE_TYPES, shapeOf, type StepData, type StepNodeType } from "./StepNode"

const SMALL = 60 // with more steps than this a small map helps

interface CanvasProps {
  definition: Definition
  look: (step: string) => Partial<StepData>
  edgeClass?: (edge: WorkflowEdge) => string
  /** Written on the edge. A graph with these is only read, so Tab does not stop in it. */
  edgeLabel?: (edge: WorkflowEdge) => string
  /** It stands in a page that scrolls, and leaves the wheel and Tab to that. */
  isInText?: boolean
  chosen?: string
  onChoose?: (step: string | undefined) => void
}

export function Canvas({ definition, look, edgeClass, edgeLabel, isInText, chosen, onChoose }: CanvasProps) {
  const positions = useMemo(() => positionsOf(definition), [definition])
  const steps = useMemo(() => definition.nodes ?? [], [definition])
  const fitting = useFitting()
  const base = useMemo(() => {
    const leaving = bySource(definition.edges ?? [])
    return steps.map((node): StepNodeType => {
      const edges = leaving.get(node.id) ?? []
      const ports = portsInOrder(node, edges, levelOf(definition), (id) => positions.get(id))
      const hasErrorPort = !ports.includes(ERROR) && edges.some((edge) => portOf(edge) === ERROR)
      const label = typeof node.data?.label === "string" ? node.data.label : node.id
      const data = { type: node.type ?? "", label, ports, hasErrorPort, isErrorJoined: hasErrorPort }
      const { measured: _, ...shape } = shapeOf(data) // it is fitted into view once it is measured
      return { id: node.id, type: "step", position: positions.get(node.id)!, ...shape, data }
    })
  }, [definition, positions, steps])
  // A step that looks as before is the same object as before: then React Flow draws only those that have changed.
  const drawn = useRef(new Map<string, { look: Partial<StepData>; base: StepNodeType; node: StepNodeType }>())
  const nodes = base.map((node) => {
    const next = look(node.id)
    const before = drawn.current.get(node.id)
    const selected = node.id === chosen
    if (before?.base === node && before.node.selected === selected && isSame(before.look, next))
      return before.node
    const made = { ...node, selected, data: { ...node.data, ...next } }
    drawn.current.set(node.id, { look: next, base: node, node: made })
    return made
  })
  const isCounted = !!edgeLabel
  const isReached = !isCounted && !isInText
  const plainEdges = useMemo(() => {
    const byId = new Map(steps.map((node) => [node.id, node]))
    const boxes = new Map(
      isCounted
        ? base.map(({ id, position, width, height }) => [id, { ...position, width: width!, height: height! }])
        : [],
    )
    const all = [...boxes.values()]
    return (definition.edges ?? []).map((edge, place): Edge => {
      const { source, target } = edge
      const port = drawnPortOf(edge, byId.get(source) ?? { id: source }, levelOf(definition))
      const [from, to] = [boxes.get(source), boxes.get(target)]
      const data = from && to && { passing: passingOf(from, to, all) }
      return { id: `${place}`, source, target, sourceHandle: port || null, className: "", data }
    })
  }, [definition, steps, base, isCounted])
  const drawnEdges = useRef<Edge[]>([])
  const edges = plainEdges.map((edge, place) => {
    const className = edgeClass?.(definition.edges![place]) ?? ""
    const before = drawnEdges.current[place]
    const next = { ...edge, className, label: edgeLabel?.(definition.edges![place]) }
    return before && isSame(before, next) ? before : next
  })
  drawnEdges.current = edges
  return (
    <ReactFlow
      {...fitting}
      nodes={nodes}
      edges={edges}
      nodeTypes={NODE_TYPES}
      edgeTypes={EDGE_TYPES}
      fitView
      fitViewOptions={FIT}
      minZoom={0.05}
      zoomOnScroll={!isInText}
      preventScrolling={!isInText}
      nodesDraggable={false}
      nodesConnectable={false}
      elementsSelectable={isReached}
      nodesFocusable={isReached}
      edgesFocusable={isReached}
      onlyRenderVisibleElements={steps.length > ALL_DRAWN_MAX}
      onNodeClick={(_, node) => onChoose?.(node.id)}
      onKeyDown={(event) => {
        const step = event.key === "Enter" && (event.target as HTMLElement).dataset.id
        if (step) onChoose?.(step)
      }}
      onPaneClick={() => onChoose?.(undefined)}
      proOptions={{ hideAttribution: true }}
    >
      <Background gap={20} size={1} />
      <Controls showInteractive={false} />
      {steps.length > SMALL && (
        <MiniMap pannable zoomable nodeClassName={(node) => `is-${node.data.status ?? "pending"}`} />
      )}
    </ReactFlow>
  )
}
