/** An edge: a curve ahead, and around the corner where it goes back to the next line. */

import { BaseEdge, type EdgeProps, getBezierPath, getSmoothStepPath, Position } from "@xyflow/react"
import { memo } from "react"
import type { Json } from "../api"
import { HEIGHT } from "./layout"
import type { Look } from "./StepNode"

type Ends = Pick<EdgeProps, `${"source" | "target"}${"X" | "Y" | "Position"}`>

/** Its path, and its middle. */
function courseOf(ends: Ends, isCounted = false) {
  if (ends.sourcePosition === Position.Bottom)
    return getSmoothStepPath({ ...ends, borderRadius: 10, offset: 13 })
  const isBack = ends.targetX < ends.sourceX
  if (!isBack) return getBezierPath(ends)
  const { sourceX, sourceY, targetX, targetY } = ends
  // Within one line it would lie behind the steps: it goes below them, the further the longer it is.
  const isInLine = isCounted && Math.abs(sourceY - targetY) < HEIGHT * 1.5
  const centerY = isInLine ? Math.max(sourceY, targetY) + HEIGHT * 0.7 + (sourceX - targetX) / 30 : undefined
  return getSmoothStepPath({ ...ends, borderRadius: 14, offset: 24, centerY })
}

/** Down to the height `y`, along it, and up again. */
function detourOf({ sourceX, sourceY, targetX, targetY }: Ends, y: number): [string, number, number] {
  const down = `C${sourceX + 60} ${sourceY} ${sourceX + 40} ${y} ${sourceX + 90} ${y}`
  const up = `C${targetX - 30} ${y} ${targetX - 50} ${targetY} ${targetX} ${targetY}`
  return [`M${sourceX} ${sourceY}${down}H${targetX - 80}${up}`, (sourceX + targetX) / 2, y]
}

export const pathOf = (ends: Ends): string => courseOf(ends)[0]

/** The port that a result names. */
export const portTaken = (result: Json | undefined) =>
  result && typeof result === "object" && !Array.isArray(result) && typeof result.path === "string"
    ? result.path
    : undefined

/** The class of an edge that leaves by `port`: whether it has carried something, or will not. */
export function edgeLook(port: string | null, source: Look | undefined, target: Look | undefined): string {
  const [before, behind] = [source?.status, target?.status]
  const isTaken =
    (before === "completed" || before === "failed") && // an error port or a guard takes a failure
    behind !== undefined &&
    behind !== "skipped" &&
    behind !== "pending" &&
    !(port && source?.port !== undefined && source.port !== port)
  return isTaken ? "taken" : behind === "skipped" || before === "skipped" ? "unused" : ""
}

export const EDGE_TYPES = {
  default: memo((edge: EdgeProps) => {
    const passing = edge.data?.passing as number | undefined
    const [path, labelX, labelY] =
      passing === undefined ? courseOf(edge, edge.label !== undefined) : detourOf(edge, passing)
    return <BaseEdge {...{ path, labelX, labelY }} label={edge.label} interactionWidth={20} />
  }),
}
