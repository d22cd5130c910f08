/** React Flow, and what mouse and fingers do on it. While something is dragged only this is drawn again: the drawing
 * learns of it when it is put down. */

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
import { FAR, FIT } from "../../../graph/fitting"
import { type Box, HEIGHT, levelOf, nextPortOf, PLAIN, type Point, WIDTH } from "../../../graph/layout"
import { say } from "../../../parts/basics"
import type { Drawing } from "../drawing"
import type { Editing } from "../editing"
import { barredOf, joined, leavingOf, type Port, putInto } from "./adding"
import { movedTo, type Places } from "./arranging"
import { type Choice, choiceOf, chosen } from "./choosing"
import { areaFor, culled, CULLED_MIN } from "./culling"
import { focusFirstField } from "./focus"
import { withFold } from "./folding"
import { Folding, NODE_TYPES } from "./nodes"
import { withNote } from "./notes"
import type { ShownNode } from "./shown"
import { ZOOM_MIN } from "./useFollowing"
import { thingOf } from "./useKeys"
import type { Steps } from "./useSteps"

interface FlowProps {
  nodes: ShownNode[]
  edges: Edge[]
  /** Read by the handlers, which so stay the same: with others React Flow draws all steps again. */
  latest: RefObject<{ editing: Editing; steps: Steps }>
  isByHand: RefObject<boolean>
}

type Held = Map<string, Partial<Box>>

const NOTHING_HELD: Held = new Map()
const NO_ATTRIBUTION = { hideAttribution: true }
const SEVERAL = ["Control", "Meta"]
const CONTROLS = <Controls showInteractive={false} fitViewOptions={FIT} />

let aimed: Element | undefined

/** The edge at this place of the window, which is marked until the next call. */
export function aimAt(at: Point | undefined): string | undefined {
  const found = (at ? [0, -12, 12] : [])
    .flatMap((off) => document.elementsFromPoint(at!.x, at!.y + off))
    .map((element) => element.closest(".react-flow__edge"))
    .find(Boolean)
  aimed?.removeAttribute("data-aimed")
  aimed = found ?? undefined
  aimed?.setAttribute("data-aimed", "")
  return aimed?.getAttribute("data-id") ?? undefined
}

function pointOf(event: MouseEvent | TouchEvent): Point {
  const { clientX, clientY } = "changedTouches" in event ? event.changedTouches[0] : event
  return { x: clientX, y: clientY }
}

/** With these chosen or not any more. */
function switched(
  drawing: Drawing,
  changes: { kind: keyof Choice; id: string; selected: boolean }[],
): Drawing {
  const { steps, edges, notes } = choiceOf(drawing)
  const sets = { steps: new Set(steps), edges: new Set(edges), notes: new Set(notes) }
  for (const { kind, id, selected } of changes) selected ? sets[kind].add(id) : sets[kind].delete(id)
  return chosen(drawing, { steps: [...sets.steps], edges: [...sets.edges], notes: [...sets.notes] })
}

function putDown(drawing: Drawing, held: Held): Drawing {
  const places: Places = { steps: new Map(), notes: new Map() }
  for (const [shownId, { x, y, width, height }] of held) {
    const { kind, id } = thingOf(shownId)
    if (x !== undefined && y !== undefined) places[kind].set(id, { x, y })
    if (width && height)
      drawing = withNote(drawing, id, { width: Math.round(width), height: Math.round(height) })
  }
  return movedTo(drawing, places)
}

export const Flow = memo(function Flow({ nodes, edges, latest, isByHand }: FlowProps) {
  const { screenToFlowPosition } = useReactFlow()
  const [held, setHeld] = useState(NOTHING_HELD)
  const holding = useRef(held)
  const store = useReactFlowStoreApi().viewportStore
  const [area, setArea] = useState<Box>()
  useEffect(() => {
    let last: Box | undefined
    return store.subscribe(({ transform: [x, y, zoom], width, height }) => {
      latest.current.steps.canvas.current?.toggleAttribute("data-far", zoom < FAR)
      const next = areaFor({ x: -x / zoom, y: -y / zoom, width: width / zoom, height: height / zoom }, last)
      if (next !== last) setArea((last = next))
    })
  }, [])
  const { fold, ...handlers } = useMemo(() => {
    const { setDrawing, change } = latest.current.editing
    const hold = (next: Held) => setHeld((holding.current = next))
    const drop = (into?: string) => {
      const all = holding.current
      hold(NOTHING_HELD)
      if (!all.size) return
      const [[id]] = all
      change("", (before) => (into ? putInto(putDown(before, all), id, into) : putDown(before, all)))
    }
    /** Only a step without edges goes into one. */
    const aim = (event: MouseEvent | TouchEvent, dragged: ShownNode[]) => {
      const [{ id, type }] = dragged
      const { edges } = latest.current.editing.drawing
      const isLoose =
        dragged.length === 1 && type === "step" && !edges.some((e) => e.source === id || e.target === id)
      return aimAt(isLoose ? pointOf(event) : undefined)
    }
    const join = (from: Port, target: string) => {
      if (!barredOf(latest.current.editing.drawing, from).has(target))
        change("", (before) => joined(before, from, target))
      else if (from.step !== target) say(`${from.step} comes after ${target}, or leads there already.`)
    }
    const onNodeChanges = (changes: NodeChange<ShownNode>[]) => {
      const next = new Map(holding.current)
      let isSized = false
      for (const one of changes)
        if (one.type === "position" && one.position)
          next.set(one.id, { ...next.get(one.id), ...one.position })
        else if (one.type === "dimensions" && one.resizing !== undefined) {
          if (one.resizing) next.set(one.id, { ...next.get(one.id), ...one.dimensions })
          else isSized = true
        }
      if (next.size) hold(next)
      if (isSized) drop()
      const choices = changes.flatMap((one) => (one.type === "select" ? { ...one, ...thingOf(one.id) } : []))
      if (!choices.length || latest.current.steps.isGathering) return
      isByHand.current = true
      setDrawing((before) => switched(before, choices))
    }
    const props: ReactFlowProps<ShownNode> = {
      onNodesChange: (changes) => onNodeChanges([...changes]),
      onEdgesChange: (changes) => {
        const kind = "edges" as const
        const choices = [...changes].flatMap((one) => (one.type === "select" ? { ...one, kind } : []))
        if (choices.length) setDrawing((before) => switched(before, choices))
      },
      onNodeClick: ({ ctrlKey, metaKey, shiftKey }, node) => {
        const { kind, id } = thingOf(node.id)
        const { steps, notes } = choiceOf(latest.current.editing.drawing)
        if (latest.current.steps.isGathering)
          setDrawing((before) => switched(before, [{ kind, id, selected: !node.selected }]))
        else if (steps.length + notes.length > 1 && !ctrlKey && !metaKey && !shiftKey)
          setDrawing((before) => chosen(before, { [kind]: [id] })) // one of them alone
        else return
        isByHand.current = true
      },
      onNodeDoubleClick: () => focusFirstField(),
      onNodeDrag: (event, _, dragged) => void aim(event, dragged),
      onNodeDragStop: (event, _, dragged) => {
        drop(aim(event, dragged))
        aimAt(undefined)
      },
      onSelectionDragStop: () => drop(),
      onConnect: ({ source, target, sourceHandle }) =>
        join({ step: source, port: sourceHandle ?? PLAIN }, target),
      onConnectEnd: (event, { isValid, fromHandle }) => {
        if (isValid || !fromHandle) return
        const { editing, steps } = latest.current
        const at = pointOf(event)
        const under = document.elementFromPoint(at.x, at.y)
        if (!under?.closest(".editor .react-flow")) return
        const other = under.closest<HTMLElement>(".react-flow__node-step")?.dataset.id
        const { x, y } = screenToFlowPosition(at)
        if (fromHandle.type === "source") {
          const behind = { step: fromHandle.nodeId, port: fromHandle.id ?? PLAIN }
          if (other === undefined) steps.offer({ behind, at: { x, y: y - HEIGHT / 2 } }, at)
          else join(behind, other)
        } else if (other === undefined)
          steps.offer({ before: fromHandle.nodeId, at: { x: x - WIDTH, y: y - HEIGHT / 2 } }, at)
        else {
          const { drawing } = editing
          const { node } = drawing.steps.find(({ id }) => id === other)!.data
          const port = nextPortOf(node, leavingOf(drawing, other), levelOf(drawing.rest))
          join({ step: other, port }, fromHandle.nodeId)
        }
      },
      onMoveStart: () => void latest.current.steps.canvas.current?.setAttribute("data-moving", ""),
      onMoveEnd: () => void latest.current.steps.canvas.current?.removeAttribute("data-moving"),
    }
    const fold = (loop: string, isFolded: boolean) =>
      setDrawing((before) => withFold(chosen(before, { steps: [loop] }), loop, isFolded))
    return { ...props, fold }
  }, [])
  const isCulled = nodes.length >= CULLED_MIN && held.size < 2 // several that are dragged may come into view
  const seen = useMemo(
    () => (area && isCulled ? culled({ nodes, edges }, area) : { nodes, edges }),
    [nodes, edges, area, isCulled],
  )
  const moved = useMemo(() => {
    if (!held.size) return seen.nodes
    return seen.nodes.map((node) => {
      if (!held.has(node.id)) return node
      const { x, y, width, height } = { ...node.measured, ...node.position, ...held.get(node.id) }
      return { ...node, position: { x, y }, width, height, measured: { width, height } }
    })
  }, [seen, held])
  return (
    <Folding value={fold}>
      <ReactFlow
        {...handlers}
        nodes={moved}
        edges={seen.edges}
        nodeTypes={NODE_TYPES}
        edgeTypes={EDGE_TYPES}
        minZoom={ZOOM_MIN}
        deleteKeyCode={null}
        multiSelectionKeyCode={SEVERAL}
        disableKeyboardA11y
        edgesFocusable={false}
        elevateNodesOnSelect={false}
        zoomOnDoubleClick={false}
        proOptions={NO_ATTRIBUTION}
      >
        {CONTROLS}
      </ReactFlow>
    </Folding>
  )
})
