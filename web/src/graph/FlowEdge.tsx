/** An edge: a curve ahead, and around the corner where it goes back to the next line. */

import { BaseEdge, type EdgeProps, getBezierPath, getSmoothStepPath, Position } from "@xyflow/react"
import { memo } from "react"
import type { Json } from "../api"
import { HEIGHT } from "./layout"
import type { StepRunDisplay } from "./StepNode"

type EdgeEndpoints = Pick<EdgeProps, `${"source" | "target"}${"X" | "Y" | "Position"}`>

/** Its path, and its middle. */
function routeEdge(ends: EdgeEndpoints, hasLabel = false) {
  if (ends.sourcePosition === Position.Bottom)
    return getSmoothStepPath({ ...ends, borderRadius: 10, offset: 13 })
  const isBack = ends.targetX < ends.sourceX
  if (!isBack) return getBezierPath(ends)
  const { sourceX, sourceY, targetX, targetY } = ends
  // Within one line it would lie behind the steps: it goes below them, the further the longer it is.
  const isInLine = hasLabel && Math.abs(sourceY - targetY) < HEIGHT * 1.5
  const centerY = isInLine ? Math.max(sourceY, targetY) + HEIGHT * 0.7 + (sourceX - targetX) / 30 : undefined
  return getSmoothStepPath({ ...ends, borderRadius: 14, offset: 24, centerY })
}

/** Down to the height `y`, along it, and up again. */
function routeDetour(
  { sourceX, sourceY, targetX, targetY }: EdgeEndpoints,
  y: number,
): [string, number, number] {
  const down = `C${sourceX + 60} ${sourceY} ${sourceX + 40} ${y} ${sourceX + 90} ${y}`
  const up = `C${targetX - 30} ${y} ${targetX - 50} ${targetY} ${targetX} ${targetY}`
  return [`M${sourceX} ${sourceY}${down}H${targetX - 80}${up}`, (sourceX + targetX) / 2, y]
}

export const edgePath = (ends: EdgeEndpoints): string => routeEdge(ends)[0]

/** The port that a result names. */
export const portTaken = (result: Json | undefined) =>
  result && typeof result === "object" && !Array.isArray(result) && typeof result.path === "string"
    ? result.path
    : undefined

/** The class of an edge that leaves by `port`: whether it has carried something, or will not. */
export function edgeStatusClass(
  port: string | null,
  source: StepRunDisplay | undefined,
  target: StepRunDisplay | undefined,
): string {
  const [sourceStatus, targetStatus] = [source?.status, target?.status]
  const isTaken =
    (sourceStatus === "completed" || sourceStatus === "failed") && // an error port or a guard takes a failure
    targetStatus !== undefined &&
    targetStatus !== "skipped" &&
    targetStatus !== "pending" &&
    !(port && source?.port !== undefined && source.port !== port)
  return isTaken ? "taken" : targetStatus === "skipped" || sourceStatus === "skipped" ? "unused" : ""
}

export const EDGE_TYPES = {
  default: memo((edge: EdgeProps) => {
    const detourY = edge.data?.passing as number | undefined
    const [path, labelX, labelY] =
      detourY === undefined ? routeEdge(edge, edge.label !== undefined) : routeDetour(edge, detourY)
    return <BaseEdge {...{ path, labelX, labelY }} label={edge.label} interactionWidth={20} />
  }),
}
