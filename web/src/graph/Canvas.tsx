/** A read-only graph of a workflow definition. The caller decides how each step looks. */

import { Background, Controls, type Edge, MiniMap, ReactFlow } from "@xyflow/react"
import { type ReactNode, useEffect, useMemo, useRef } from "react"
import type { Definition, WorkflowEdge } from "../api"
import { EDGE_TYPES, edgeStatusClass } from "./FlowEdge"
import { allEdgesOf, handlersOf, isUndoEdge } from "./handlers"
import { UNCULLED_STEPS_MAX, FIT_VIEW_OPTIONS, useAutoFit, ZOOM_MIN } from "./useAutoFit"
import {
  groupBySource,
  renderedPortOf,
  ERROR_PORT,
  languageVersionOf,
  portOf,
  portsInOrder,
  positionsFitting,
  positionsOf,
  GAP,
  WIDTH,
} from "./layout"
import { type TriggerBox, triggerElements, TriggerNode } from "./TriggerNode"
import { useRoutedEdges } from "./useRoutedEdges"
import { READABLE_ZOOM_MIN } from "./wrapping"
import { isShallowEqual, StepNode, stepGeometry, type StepData, type StepNodeType } from "./StepNode"

const MINIMAP_THRESHOLD = 60 // graphs with more steps get a minimap
const NODE_TYPES = { step: StepNode, trigger: TriggerNode }
const NO_TRIGGERS: TriggerBox[] = []

interface CanvasProps {
  definition: Definition
  look: (step: string) => Partial<StepData>
  edgeClass?: (edge: WorkflowEdge) => string
  /** Returns the label of an edge. A graph with edge labels is not interactive, so Tab skips it. */
  edgeLabel?: (edge: WorkflowEdge) => string
  /** Whether the graph is embedded in a scrolling page. If so, it does not capture the mouse wheel or Tab. */
  isInText?: boolean
  triggers?: TriggerBox[]
  /** Buttons in the top-left corner. */
  actions?: ReactNode
  chosen?: string
  onChoose?: (step: string | undefined) => void
}

export function Canvas({
  definition,
  look,
  edgeClass,
  edgeLabel,
  isInText,
  triggers = NO_TRIGGERS,
  actions,
  chosen,
  onChoose,
}: CanvasProps) {
  const { props: autoFit, fit, area } = useAutoFit(!!chosen, !!actions)
  const hasEdgeLabels = !!edgeLabel
  const hasTriggers = triggers.length > 0
  const positions = useMemo(() => {
    if (hasEdgeLabels) return positionsOf(definition) // The caller has made space for the labels.
    const triggersWidth = hasTriggers ? Math.min((WIDTH + GAP.x) * READABLE_ZOOM_MIN, area.width / 2) : 0
    return positionsFitting(definition, { ...area, width: area.width - triggersWidth })
  }, [definition, area, hasEdgeLabels, hasTriggers])
  const steps = useMemo(() => definition.nodes ?? [], [definition])
  useEffect(fit, [area, triggers.length, steps.length, steps.at(-1)?.id])
  const base = useMemo(() => {
    const outgoing = groupBySource(allEdgesOf(definition))
    const handlers = handlersOf(definition)
    return steps.map((node): StepNodeType => {
      const edges = outgoing.get(node.id) ?? []
      const ports = portsInOrder(node, edges, languageVersionOf(definition), (id) => positions.get(id))
      const hasErrorPort = !ports.includes(ERROR_PORT) && edges.some((edge) => portOf(edge) === ERROR_PORT)
      const label = typeof node.data?.label === "string" ? node.data.label : node.id
      const hasUndoPort = edges.some(isUndoEdge)
      const below = { hasErrorPort, isErrorJoined: hasErrorPort, hasUndoPort, isUndoJoined: hasUndoPort }
      const data = { type: node.type ?? "", label, ports, phase: handlers.get(node.id)?.phase, ...below }
      const { measured: _, ...shape } = stepGeometry(data) // React Flow fits the view after it has measured
      return { id: node.id, type: "step", position: positions.get(node.id)!, ...shape, data }
    })
  }, [definition, positions, steps])
  // Reuse the objects of unchanged steps, so that React Flow renders only the changed ones.
  const nodeCache = useRef(
    new Map<string, { look: Partial<StepData>; base: StepNodeType; node: StepNodeType }>(),
  )
  const nodes = base.map((node) => {
    const next = look(node.id)
    const before = nodeCache.current.get(node.id)
    const selected = node.id === chosen
    if (before?.base === node && before.node.selected === selected && isShallowEqual(before.look, next))
      return before.node
    const made = { ...node, selected, data: { ...node.data, ...next } }
    nodeCache.current.set(node.id, { look: next, base: node, node: made })
    return made
  })
  const isFocusable = !hasEdgeLabels && !isInText
  const plainEdges = useMemo(() => {
    const byId = new Map(steps.map((node) => [node.id, node]))
    return allEdgesOf(definition).map((edge, index): Edge => {
      const { source, target } = edge
      const port = renderedPortOf(edge, byId.get(source) ?? { id: source }, languageVersionOf(definition))
      return { id: `${index}`, source, target, sourceHandle: port || null }
    })
  }, [definition, steps])
  const added = useMemo(() => triggerElements(triggers, base, plainEdges), [triggers, base, plainEdges])
  const allNodes = useMemo(() => [...added.nodes, ...base], [added, base])
  const allEdges = useMemo(() => [...plainEdges, ...added.edges], [added, plainEdges])
  const routedEdges = useRoutedEdges(allNodes, allEdges, { hasLabels: hasEdgeLabels })
  const renderedEdges = useRef<Edge[]>([])
  const edges = routedEdges.map((edge, index) => {
    if (index >= plainEdges.length) return edge // from a trigger
    const declared = definition.edges?.[index] // undefined for an undo edge
    const className = declared
      ? (edgeClass?.(declared) ?? "")
      : `undo ${edgeStatusClass(null, look(edge.source), look(edge.target))}`
    const before = renderedEdges.current[index]
    const next = { ...edge, className, label: declared && edgeLabel?.(declared) }
    return before && isShallowEqual(before, next) ? before : next
  })
  renderedEdges.current = edges
  return (
    <ReactFlow
      {...autoFit}
      nodes={[...added.nodes, ...nodes]}
      edges={edges}
      nodeTypes={NODE_TYPES}
      edgeTypes={EDGE_TYPES}
      fitView
      fitViewOptions={FIT_VIEW_OPTIONS}
      minZoom={ZOOM_MIN}
      zoomOnScroll={!isInText}
      preventScrolling={!isInText}
      nodesDraggable={false}
      nodesConnectable={false}
      elementsSelectable={isFocusable}
      nodesFocusable={isFocusable}
      edgesFocusable={isFocusable}
      onlyRenderVisibleElements={steps.length > UNCULLED_STEPS_MAX}
      onNodeClick={(_, node) => node.type === "step" && onChoose?.(node.id)}
      onKeyDown={(event) => {
        const step = event.key === "Enter" && (event.target as HTMLElement).dataset.id
        if (step) onChoose?.(step)
      }}
      onPaneClick={() => onChoose?.(undefined)}
      proOptions={{ hideAttribution: true }}
    >
      <Background gap={20} size={1} />
      {actions && <div className="adding">{actions}</div>}
      <Controls showInteractive={false} />
      {steps.length > MINIMAP_THRESHOLD && (
        <MiniMap pannable zoomable nodeClassName={(node) => `is-${node.data.status ?? "pending"}`} />
      )}
    </ReactFlow>
  )
}
