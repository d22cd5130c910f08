/**
 * Wraps React Flow, and handles mouse and touch input.
 *
 * During a drag, only this component renders again. The workflow is updated on drop.
 */

import {
  Controls,
  type Edge,
  type NodeChange,
  ReactFlow,
  type ReactFlowProps,
  useReactFlow,
  useReactFlowStoreApi,
} from "@xyflow/react"
import { memo, type RefObject, useEffect, useMemo, useRef, useState } from "react"
import { EDGE_TYPES } from "../../../graph/FlowEdge"
import { UNDO_PORT } from "../../../graph/handlers"
import { useRoutedEdges } from "../../../graph/useRoutedEdges"
import { FIT_VIEW_OPTIONS, showDetail } from "../../../graph/useAutoFit"
import {
  type Box,
  HEIGHT,
  languageVersionOf,
  nextPortOf,
  DEFAULT_PORT,
  type Point,
  WIDTH,
} from "../../../graph/layout"
import { showToast } from "../../../components/basics"
import type { EditorGraph } from "../editorGraph"
import type { EditorState } from "../editorContext"
import { invalidTargets, withEdge, outgoingEdges, type Port, insertIntoEdge } from "./graphEdits"
import { moveItemsTo, type ItemPositions } from "./arrangement"
import { type CanvasSelection, selectionOf, withSelection } from "./selection"
import { renderAreaFor, cullElements, CULLING_STEPS_MIN } from "./culling"
import { focusFirstField } from "./focus"
import { withFold } from "./loopFolding"
import { FoldContext, NODE_TYPES } from "./nodes"
import { withNote } from "./notes"
import type { FlowNode } from "./flowElements"
import { ZOOM_MIN } from "./useAutoPan"
import { itemFromNodeId } from "./useCanvasShortcuts"
import type { CanvasActions } from "./useCanvasActions"

interface FlowProps {
  nodes: FlowNode[]
  edges: Edge[]
  /** The current state, in a ref so that the handlers are stable. New handlers make React Flow render every step. */
  latest: RefObject<{ editing: EditorState; steps: CanvasActions }>
  isByHand: RefObject<boolean>
}

type DraggedBoxes = Map<string, Partial<Box>>

const NOTHING_DRAGGED: DraggedBoxes = new Map()
const NO_ATTRIBUTION = { hideAttribution: true }
const MULTI_SELECT_KEYS = ["Control", "Meta"]
const CONTROLS = <Controls showInteractive={false} fitViewOptions={FIT_VIEW_OPTIONS} />

let highlightedEdge: Element | undefined

/** Return the ID of the edge at a window position, and highlight that edge until the next call. */
export function highlightEdgeAt(at: Point | undefined): string | undefined {
  const found = (at ? [0, -12, 12] : [])
    .flatMap((off) => document.elementsFromPoint(at!.x, at!.y + off))
    .map((element) => element.closest(".react-flow__edge"))
    .find(Boolean)
  highlightedEdge?.removeAttribute("data-aimed")
  highlightedEdge = found ?? undefined
  highlightedEdge?.setAttribute("data-aimed", "")
  return highlightedEdge?.getAttribute("data-id") ?? undefined
}

function pointOf(event: MouseEvent | TouchEvent): Point {
  const { clientX, clientY } = "changedTouches" in event ? event.changedTouches[0] : event
  return { x: clientX, y: clientY }
}

function applySelectionChanges(
  graph: EditorGraph,
  changes: { kind: keyof CanvasSelection; id: string; selected: boolean }[],
): EditorGraph {
  const { steps, edges, notes } = selectionOf(graph)
  const sets = { steps: new Set(steps), edges: new Set(edges), notes: new Set(notes) }
  for (const { kind, id, selected } of changes) selected ? sets[kind].add(id) : sets[kind].delete(id)
  return withSelection(graph, { steps: [...sets.steps], edges: [...sets.edges], notes: [...sets.notes] })
}

function commitDrag(graph: EditorGraph, draggedBoxes: DraggedBoxes): EditorGraph {
  const positions: ItemPositions = { steps: new Map(), notes: new Map() }
  for (const [shownId, { x, y, width, height }] of draggedBoxes) {
    const { kind, id } = itemFromNodeId(shownId)
    if (x !== undefined && y !== undefined) positions[kind].set(id, { x, y })
    if (width && height) graph = withNote(graph, id, { width: Math.round(width), height: Math.round(height) })
  }
  return moveItemsTo(graph, positions)
}

export const Flow = memo(function Flow({ nodes, edges, latest, isByHand }: FlowProps) {
  const { screenToFlowPosition } = useReactFlow()
  const [draggedBoxes, setDraggedBoxes] = useState(NOTHING_DRAGGED)
  const draggedBoxesRef = useRef(draggedBoxes)
  const store = useReactFlowStoreApi().viewportStore
  const [area, setArea] = useState<Box>()
  useEffect(() => {
    let last: Box | undefined
    return store.subscribe(({ transform: [x, y, zoom], width, height }) => {
      showDetail(latest.current.steps.canvas.current, zoom)
      const next = renderAreaFor(
        { x: -x / zoom, y: -y / zoom, width: width / zoom, height: height / zoom },
        last,
      )
      if (next !== last) setArea((last = next))
    })
  }, [])
  const { fold, ...handlers } = useMemo(() => {
    const { setGraph, change } = latest.current.editing
    const updateDrag = (next: DraggedBoxes) => setDraggedBoxes((draggedBoxesRef.current = next))
    const drop = (into?: string) => {
      const all = draggedBoxesRef.current
      updateDrag(NOTHING_DRAGGED)
      if (!all.size) return
      const [[id]] = all
      change("", (before) =>
        into ? insertIntoEdge(commitDrag(before, all), id, into) : commitDrag(before, all),
      )
    }
    /** Return the edge that a drop would insert the step into. Only a single unconnected step can be inserted. */
    const findDropEdge = (event: MouseEvent | TouchEvent, dragged: FlowNode[]) => {
      const [{ id, type }] = dragged
      const { edges } = latest.current.editing.graph
      const isUnconnected =
        dragged.length === 1 && type === "step" && !edges.some((e) => e.source === id || e.target === id)
      return highlightEdgeAt(isUnconnected ? pointOf(event) : undefined)
    }
    const connect = (from: Port, target: string) => {
      if (!invalidTargets(latest.current.editing.graph, from).has(target))
        change("", (before) => withEdge(before, from, target))
      else if (from.step !== target)
        showToast(
          from.port === UNDO_PORT
            ? `${target} cannot compensate ${from.step}. Choose a step that has no incoming edge.`
            : `Cannot connect ${from.step} to ${target}: the edge already exists or would create a cycle.`,
        )
    }
    const onNodeChanges = (changes: NodeChange<FlowNode>[]) => {
      const next = new Map(draggedBoxesRef.current)
      let isSized = false
      for (const one of changes)
        if (one.type === "position" && one.position)
          next.set(one.id, { ...next.get(one.id), ...one.position })
        else if (one.type === "dimensions" && one.resizing !== undefined) {
          if (one.resizing) next.set(one.id, { ...next.get(one.id), ...one.dimensions })
          else isSized = true
        }
      if (next.size) updateDrag(next)
      if (isSized) drop()
      const selectionChanges = changes.flatMap((one) =>
        one.type === "select" ? { ...one, ...itemFromNodeId(one.id) } : [],
      )
      if (!selectionChanges.length || latest.current.steps.isGathering) return
      isByHand.current = true
      setGraph((before) => applySelectionChanges(before, selectionChanges))
    }
    const props: ReactFlowProps<FlowNode> = {
      onNodesChange: (changes) => onNodeChanges([...changes]),
      onEdgesChange: (changes) => {
        const kind = "edges" as const
        const selectionChanges = [...changes].flatMap((one) =>
          one.type === "select" ? { ...one, kind } : [],
        )
        if (selectionChanges.length) setGraph((before) => applySelectionChanges(before, selectionChanges))
      },
      onNodeClick: ({ ctrlKey, metaKey, shiftKey }, node) => {
        if (node.type === "trigger") return
        const { kind, id } = itemFromNodeId(node.id)
        const { steps, notes } = selectionOf(latest.current.editing.graph)
        if (latest.current.steps.isGathering)
          setGraph((before) => applySelectionChanges(before, [{ kind, id, selected: !node.selected }]))
        else if (steps.length + notes.length > 1 && !ctrlKey && !metaKey && !shiftKey)
          setGraph((before) => withSelection(before, { [kind]: [id] })) // select only the clicked one
        else return
        isByHand.current = true
      },
      onNodeDoubleClick: (_, { type }) => type !== "trigger" && focusFirstField(),
      onNodeDrag: (event, _, dragged) => void findDropEdge(event, dragged),
      onNodeDragStop: (event, _, dragged) => {
        drop(findDropEdge(event, dragged))
        highlightEdgeAt(undefined)
      },
      onSelectionDragStop: () => drop(),
      onConnect: ({ source, target, sourceHandle }) =>
        connect({ step: source, port: sourceHandle ?? DEFAULT_PORT }, target),
      onConnectEnd: (event, { isValid, fromHandle }) => {
        if (isValid || !fromHandle) return
        const { editing, steps } = latest.current
        const at = pointOf(event)
        const under = document.elementFromPoint(at.x, at.y)
        if (!under?.closest(".editor .react-flow")) return
        const other = under.closest<HTMLElement>(".react-flow__node-step")?.dataset.id
        const { x, y } = screenToFlowPosition(at)
        if (fromHandle.type === "source") {
          const after = { step: fromHandle.nodeId, port: fromHandle.id ?? DEFAULT_PORT }
          if (other === undefined) steps.offer({ after, at: { x, y: y - HEIGHT / 2 } }, at)
          else connect(after, other)
        } else if (other === undefined)
          steps.offer({ before: fromHandle.nodeId, at: { x: x - WIDTH, y: y - HEIGHT / 2 } }, at)
        else {
          const { graph } = editing
          const { node } = graph.steps.find(({ id }) => id === other)!.data
          const port = nextPortOf(node, outgoingEdges(graph, other), languageVersionOf(graph.rest))
          connect({ step: other, port }, fromHandle.nodeId)
        }
      },
      onMoveStart: () => void latest.current.steps.canvas.current?.setAttribute("data-moving", ""),
      onMoveEnd: () => void latest.current.steps.canvas.current?.removeAttribute("data-moving"),
    }
    const fold = (loop: string, isFolded: boolean) =>
      setGraph((before) => withFold(withSelection(before, { steps: [loop] }), loop, isFolded))
    return { ...props, fold }
  }, [])
  const isCulled = nodes.length >= CULLING_STEPS_MIN && draggedBoxes.size < 2 // dragging several nodes may bring culled ones into view
  const moved = useMemo(() => {
    if (!draggedBoxes.size) return nodes
    return nodes.map((node) => {
      if (!draggedBoxes.has(node.id)) return node
      const { x, y, width, height } = { ...node.measured, ...node.position, ...draggedBoxes.get(node.id) }
      return { ...node, position: { x, y }, width, height, measured: { width, height } }
    })
  }, [nodes, draggedBoxes])
  const routed = useRoutedEdges(moved, edges, { dragged: draggedBoxes })
  const visible = useMemo(() => {
    const all = { nodes: moved, edges: routed }
    return area && isCulled ? cullElements(all, area) : all
  }, [moved, routed, area, isCulled])
  return (
    <FoldContext value={fold}>
      <ReactFlow
        {...handlers}
        nodes={visible.nodes}
        edges={visible.edges}
        nodeTypes={NODE_TYPES}
        edgeTypes={EDGE_TYPES}
        minZoom={ZOOM_MIN}
        deleteKeyCode={null}
        multiSelectionKeyCode={MULTI_SELECT_KEYS}
        disableKeyboardA11y
        edgesFocusable={false}
        elevateNodesOnSelect={false}
        zoomOnDoubleClick={false}
        proOptions={NO_ATTRIBUTION}
      >
        {CONTROLS}
      </ReactFlow>
    </FoldContext>
  )
})
