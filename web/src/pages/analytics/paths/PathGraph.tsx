/** Draws execution paths on a graph. Frequent edges are thicker, slow steps have warmer colors, and both are labeled. */

import { useMemo } from "react"
import type { Definition } from "../../../api"
import { count } from "../../../format"
import { Canvas } from "../../../graph/Canvas"
import { singleRowLayout, positionsFitting } from "../../../graph/layout"
import type { StepData } from "../../../graph/StepNode"
import { secondsText, shareText } from "../format"
import type { DirectlyFollows, PathsResponse, PathVariant } from "../types"
import { pairCounterForVariant, pairCounterForPaths, estimateTraffic } from "./traffic"
import { countDirectlyFollows, buildFollowsGraph, edgeKey } from "./variants"

const EDGE_WIDTH_COUNT = 5
const HEAT_MAX = 4
const X_SCALE = 1.14 // leaves space for the edge labels
const Y_SCALE = 1.3 // leaves space between rows for edges that pass between two steps
/** The space for the graph in a window of 1280 by 800 pixels, before `X_SCALE`. */
const AREA = { width: 950 / X_SCALE, height: 280 }
/** The number of most frequent edges to draw. More would make the graph unreadable. */
export const FOLLOWS_MAX = 40

interface GraphProps {
  found: PathsResponse
  variant: PathVariant | undefined
}

const edgeWidthClass = (taken: number, most: number) =>
  taken ? `traffic-${Math.ceil(Math.min(1, taken / most) * EDGE_WIDTH_COUNT)}` : "traffic-0"

function scalePositions(
  definition: Definition,
  positions = positionsFitting(definition, AREA),
  spread = 1,
): Definition {
  const nodes = definition.nodes?.map((node) => {
    const { x, y } = positions.get(node.id)!
    return { ...node, position: { x: x * X_SCALE, y: y * spread } }
  })
  return { ...definition, nodes }
}

/** Return a function that styles each step. Durations are means over all paths, even if one path is selected. */
function createStepStyler({ found, variant }: GraphProps): (step: string) => Partial<StepData> {
  const steps = new Map(found.steps.map((step) => [step.step, step]))
  const slowest = Math.max(...found.steps.map(({ mean_s }) => mean_s)) || 1
  const chosen = variant && new Set(variant.steps)
  return (id) => {
    const step = steps.get(id)
    if (!step)
      return { status: "skipped", note: found.is_graph_whole ? "never taken" : "rarely or never taken" }
    if (chosen && !chosen.has(id)) return { status: "skipped", note: "not on this path" }
    const { executions, share } = variant ?? step
    return {
      heat: Math.round((step.mean_s / slowest) * HEAT_MAX),
      value: `${count(executions)} · ${shareText(share)}`,
      note: secondsText(step.mean_s),
    }
  }
}

export function DefinitionGraph({ definition, found, variant }: GraphProps & { definition: Definition }) {
  const shown = useMemo(() => scalePositions(definition), [definition])
  const traffic = useMemo(() => {
    const failed = new Set(found.steps.filter(({ failures }) => failures).map(({ step }) => step))
    return estimateTraffic(
      shown,
      variant ? pairCounterForVariant(variant) : pairCounterForPaths(found),
      (step) => failed.has(step),
    )
  }, [shown, found, variant])
  return (
    <Canvas
      definition={shown}
      look={createStepStyler({ found, variant })}
      edgeClass={(edge) => edgeWidthClass(traffic.get(edge)!.count, (variant ?? found).executions)}
      edgeLabel={(edge) => {
        const { count: taken, isBound } = traffic.get(edge)!
        return taken ? `${isBound ? "≤ " : ""}${count(taken)}` : ""
      }}
    />
  )
}

/** Draws the most frequent edges in `follows`, plus the edges of the selected path. */
export function DirectlyFollowsGraph({
  follows,
  found,
  variant,
}: GraphProps & { follows: DirectlyFollows[] }) {
  const own = useMemo(() => variant && countDirectlyFollows([variant]), [variant])
  const frequent = follows.slice(0, FOLLOWS_MAX)
  const known = new Set(frequent.map(edgeKey))
  const all = [...frequent, ...(own ?? []).filter((one) => !known.has(edgeKey(one)))]
  const shape = all.map(edgeKey).join()
  const { shown, steps, ends } = useMemo(() => {
    const { definition, steps, visibleEdges } = buildFollowsGraph(all)
    const ends = new Map(definition.edges!.map((edge, place) => [edge, edgeKey(visibleEdges[place])]))
    return {
      shown: scalePositions(definition, singleRowLayout(definition.nodes!, definition.edges!), Y_SCALE),
      steps,
      ends,
    }
  }, [shape])
  const counts = new Map((own ?? follows).map((one) => [edgeKey(one), one.count]))
  const most = Math.max(1, ...[...ends.values()].map((key) => counts.get(key) ?? 0))
  const lookOf = createStepStyler({ found, variant })
  const look = (id: string): Partial<StepData> => {
    const step = steps.get(id)
    if (step === undefined) return { value: count((variant ?? found).executions) }
    const [own, again] = [lookOf(step), counts.get(edgeKey({ source: step, target: step }))]
    return again ? { ...own, note: `${own.note}, repeated ${count(again)}×` } : own
  }
  return (
    <Canvas
      key={shape}
      definition={shown}
      look={look}
      edgeClass={(edge) => edgeWidthClass(counts.get(ends.get(edge)!) ?? 0, most)}
      edgeLabel={(edge) => {
        const taken = counts.get(ends.get(edge)!)
        return taken ? count(taken) : ""
      }}
    />
  )
}
