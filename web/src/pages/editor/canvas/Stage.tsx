/** The canvas that is drawn on. */

import { useReactFlow } from "@xyflow/react"
import { ChevronsDown, ChevronsUp, Plus } from "lucide-react"
import { useEffect, useMemo, useRef, useState } from "react"
import { HEIGHT, WIDTH } from "../../../graph/layout"
import type { Look } from "../../../graph/StepNode"
import { marksOf } from "../../../parts/Findings"
import type { Editing } from "../editing"
import { ExampleList } from "../steps/ExampleList"
import { DRAGGED, StepPalette } from "../steps/StepPalette"
import { aimAt, Flow } from "./Flow"
import { below, Popover } from "./Popover"
import { looksAlike, type Shown, shownOf } from "./shown"
import { useFollowing } from "./useFollowing"
import { useKeys } from "./useKeys"
import type { Steps } from "./useSteps"
import "./canvas.css"

interface StageProps {
  editing: Editing
  steps: Steps
  /** What the last run says of a step. Another function only when that has changed. */
  look: (step: string) => Look | undefined
}

const NOTHING: Shown = { nodes: [], edges: [] }

export function Stage({ editing, steps, look }: StageProps) {
  const { drawing, types, verdict } = editing
  const { canvas, offered } = steps
  const { screenToFlowPosition } = useReactFlow()
  const [isLow, setLow] = useState(false) // on a phone: the panel has most of the room
  const marks = useMemo(() => marksOf(verdict), [verdict])
  const last = useRef(NOTHING)
  const drawn = useRef(drawing)
  const seen = looksAlike(drawing, drawn.current) ? drawn.current : drawing
  useEffect(() => void (drawn.current = seen), [seen])
  const shown = useMemo(() => shownOf(seen, look, marks, last.current), [seen, look, marks])
  useEffect(() => void (last.current = shown), [shown])
  const isByHand = useFollowing(canvas, shown.nodes, steps.fits)
  const onKeyDown = useKeys(editing, steps)
  const latest = useRef({ editing, steps })
  latest.current = { editing, steps }
  return (
    <div
      className={isLow ? "canvas low" : "canvas"}
      ref={canvas}
      onDragOver={(event) => {
        event.preventDefault()
        if (event.dataTransfer.types.includes(DRAGGED)) aimAt({ x: event.clientX, y: event.clientY })
      }}
      onDragLeave={() => aimAt(undefined)}
      onDrop={(event) => {
        event.preventDefault()
        const type = event.dataTransfer.getData(DRAGGED)
        const into = aimAt({ x: event.clientX, y: event.clientY })
        aimAt(undefined)
        const { x, y } = screenToFlowPosition({ x: event.clientX, y: event.clientY })
        if (type) steps.add(type, { into, at: { x: x - WIDTH / 2, y: y - HEIGHT / 2 } })
        else if (event.dataTransfer.files[0]) void steps.open(event.dataTransfer.files[0])
      }}
    >
      <div className="adding">
        <button title="Add a step (+)" onClick={({ currentTarget }) => steps.offer({}, below(currentTarget))}>
          <Plus size={14} aria-hidden="true" /> Add a step
        </button>
        {steps.isGathering && (
          <button onClick={() => steps.setGathering(false)}>Stop choosing several</button>
        )}
      </div>
      <div className="flow" onKeyDown={onKeyDown}>
        <Flow nodes={shown.nodes} edges={shown.edges} latest={latest} isByHand={isByHand} />
      </div>
      <button
        className="icon room"
        aria-label={isLow ? "More room for the canvas" : "More room for the panel"}
        onClick={() => setLow(!isLow)}
      >
        {isLow ? <ChevronsDown size={16} /> : <ChevronsUp size={16} />}
      </button>
      {!shown.nodes.length && (
        <div className="invitation">
          <p>
            Add a step, or drag one here. A file can be dropped here too: any workflow in JSON or YAML, or one
            of n8n, Node-RED, Step Functions, Serverless Workflow or Airflow.
          </p>
          <ExampleList />
        </div>
      )}
      {offered && (
        <Popover label="Add a step" at={offered.at} onClose={steps.withdraw}>
          <StepPalette isPopover types={types} onAdd={(type) => steps.add(type, offered.where)} />
        </Popover>
      )}
    </div>
  )
}
