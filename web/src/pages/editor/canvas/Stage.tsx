/** The canvas that is drawn on. */

import {
  addEdge,
  Background,
  type Connection,
  Controls,
  type EdgeChangeset,
  type NodeChangeset,
  ReactFlow,
  useReactFlow,
} from "@xyflow/react"
import { useMemo } from "react"
import { EDGE_TYPES } from "../../../graph/FlowEdge"
import { ALL_DRAWN_MAX, FIT } from "../../../graph/fitting"
import { NODE_TYPES, type StepData } from "../../../graph/StepNode"
import { marksOf } from "../../../parts/Findings"
import { drawnEdge, type DrawnEdge, type DrawnStep } from "../drawing"
import { useEditing } from "../editing"
import { DRAGGED } from "../steps/StepPalette"
import type { Steps } from "./useSteps"

interface StageProps {
  steps: Steps
  /** What the last run says of a step. Another function only when that has changed. */
  look: (step: string) => Partial<StepData> | undefined
}

export function Stage({ steps: { canvas, add, open }, look }: StageProps) {
  const { drawing, verdict, change, setDrawing, choose } = useEditing()
  const { screenToFlowPosition } = useReactFlow()
  const chosenSteps = drawing.steps.filter(({ selected }) => selected)
  const connect = ({ source, target, sourceHandle }: Connection) =>
    change("", (before) => ({
      ...before,
      edges: addEdge(drawnEdge({ source, target, sourceHandle }), before.edges),
    }))
  const marked = useMemo(() => {
    const marks = marksOf(verdict)
    return drawing.steps.map((step) => {
      const [seen, mark] = [look(step.id), marks.get(step.id)]
      return seen || mark ? { ...step, data: { ...step.data, ...seen, ...mark } } : step
    })
  }, [drawing.steps, verdict, look])
  return (
    <div
      className="canvas"
      ref={canvas}
      onDragOver={(event) => event.preventDefault()}
      onDrop={(event) => {
        event.preventDefault()
        const type = event.dataTransfer.getData(DRAGGED)
        if (type) add(type, screenToFlowPosition({ x: event.clientX - 98, y: event.clientY - 26 }))
        else if (event.dataTransfer.files[0]) void open(event.dataTransfer.files[0])
      }}
    >
      <ReactFlow
        nodes={marked}
        edges={drawing.edges}
        nodeTypes={NODE_TYPES}
        edgeTypes={EDGE_TYPES}
        fitView
        fitViewOptions={FIT}
        minZoom={0.05}
        deleteKeyCode={["Delete", "Backspace"]}
        onlyRenderVisibleElements={drawing.steps.length > ALL_DRAWN_MAX}
        onNodesChange={(changes: NodeChangeset<DrawnStep>) =>
          setDrawing((before) => ({ ...before, steps: changes.applyTo(before.steps) }))
        }
        onEdgesChange={(changes: EdgeChangeset<DrawnEdge>) =>
          setDrawing((before) => ({ ...before, edges: changes.applyTo(before.edges) }))
        }
        onNodeClick={({ ctrlKey, metaKey, shiftKey }, { id }) => {
          if (chosenSteps.length > 1 && !ctrlKey && !metaKey && !shiftKey) choose(id) // one of them alone
        }}
        onNodeDragStart={() => change("", (before) => ({ ...before }))}
        onBeforeDelete={async () => {
          change("", (before) => ({ ...before }))
          return true
        }}
        onConnect={connect}
        proOptions={{ hideAttribution: true }}
      >
        <Background gap={20} size={1} />
        <Controls showInteractive={false} />
      </ReactFlow>
      {!drawing.steps.length && (
        <p className="invitation">
          Drag a step here, or choose one on the left. A file can be dropped here too: of the Thaiyyal editor,
          or any workflow in JSON or YAML.
        </p>
      )}
    </div>
  )
}
