/** Shows the calls of a workflow function as a graph. */

import { useMemo } from "react"
import type { Definition } from "../../../api"
import { count } from "../../../format"
import { Canvas } from "../../../graph/Canvas"
import type { StepData } from "../../../graph/StepNode"
import { describeIterations, isAtBreakpoint, keyOf, type StepStates, summarizeByStep } from "../replay"
import { boxesOf, type CallBox, visibleBoxes } from "./callGraph"
import { stateOfCall } from "./callStates"
import type { FunctionCall } from "./useCalls"

interface CallCanvasProps {
  definition: Definition
  calls: FunctionCall[]
  states: StepStates
  /** The number of the selected call. */
  chosen: number | undefined
  onChoose: (step: string | undefined, path?: number[]) => void
}

export function CallCanvas({ definition, calls, states, chosen, onChoose }: CallCanvasProps) {
  const all = useMemo(() => boxesOf(calls), [calls])
  const boxes = useMemo(() => visibleBoxes(all, chosen), [all, chosen])
  const graph = useMemo(() => graphOf(definition, boxes), [definition, boxes])
  const looks = useMemo(() => new Map(boxes.map((box) => [box.id, lookOf(box, states)])), [boxes, states])
  const choose = (id: string | undefined) => {
    const members = boxes.find((box) => box.id === id)?.calls
    const call = members?.find((one) => stateOfCall(states, one)!.status !== "completed") ?? members?.[0]
    onChoose(call?.step, call && [call.number])
  }
  const shown = boxes.reduce((sum, box) => sum + box.calls.length, 0)
  const hint = !calls.length
    ? "No calls."
    : shown < calls.length &&
      `${count(shown)} of ${count(calls.length)} calls. Select others in the timeline.`
  return (
    <Canvas
      definition={graph}
      chosen={boxes.find((box) => box.calls.some(({ number }) => number === chosen))?.id}
      onChoose={choose}
      look={(id) => looks.get(id) ?? {}}
      edgeClass={() => "taken"}
      actions={hint && <span className="hint">{hint}</span>}
    />
  )
}

function graphOf(definition: Definition, boxes: CallBox[]): Definition {
  const types = new Map(definition.nodes?.map(({ id, type }) => [id, type]))
  const nodes = boxes.map(({ id, calls, calls: [{ step, number, status }] }) => ({
    id,
    type: status === "registered" ? "undo" : types.get(step),
    data: { label: calls.length > 1 ? `${step} × ${calls.length}` : keyOf(step, [number]) },
  }))
  const edges = boxes.flatMap(({ id: source }) =>
    boxes.filter(({ sources }) => sources.has(source)).map(({ id: target }) => ({ source, target })),
  )
  return { nodes, edges }
}

function lookOf({ calls }: CallBox, states: StepStates): Partial<StepData> {
  const own = new Map(calls.map((call) => [`${call.number}`, stateOfCall(states, call)!]))
  const [summary] = summarizeByStep(own).values()
  const { status, attempt, took, waitsFor, undo } = summary
  const runs = describeIterations(summary)
  const isPaused = status === "waiting" && isAtBreakpoint(waitsFor)
  const note = isPaused ? "paused at a breakpoint" : (status === "waiting" && waitsFor) || undo
  return { status, attempt, isPaused, note, ...(runs ? { runs } : { took }) }
}
