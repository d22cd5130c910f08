/** Renders graph edges: a curve for a forward edge, and right angles for one that wraps to the next row. */

import { BaseEdge, type EdgeProps, getBezierPath, getSmoothStepPath, Position } from "@xyflow/react"
import { memo } from "react"
import type { Json } from "../api"
import { HEIGHT } from "./layout"
import type { StepRunDisplay } from "./StepNode"

type EdgeEndpoints = Pick<EdgeProps, `${"source" | "target"}${"X" | "Y" | "Position"}`>

/** Return the SVG path of an edge and its midpoint. */
function routeEdge(ends: EdgeEndpoints, hasLabel = false) {
  if (ends.sourcePosition === Position.Bottom)
    return getSmoothStepPath({ ...ends, borderRadius: 10, offset: 13 })
  const isBack = ends.targetX < ends.sourceX
  if (!isBack) return getBezierPath(ends)
  const { sourceX, sourceY, targetX, targetY } = ends
  // The steps of a row would hide a backward edge, so route it below them. Longer edges run lower.
  const isInLine = hasLabel && Math.abs(sourceY - targetY) < HEIGHT * 1.5
  const centerY = isInLine ? Math.max(sourceY, targetY) + HEIGHT * 0.7 + (sourceX - targetX) / 30 : undefined
  return getSmoothStepPath({ ...ends, borderRadius: 14, offset: 24, centerY })
}

/** Return a path that descends to `y`, runs horizontally, and rises to the target, with its midpoint. */
function routeDetour(
  { sourceX, sourceY, targetX, targetY }: EdgeEndpoints,
  y: number,
): [string, number, number] {
  const down = `C${sourceX + 60} ${sourceY} ${sourceX + 40} ${y} ${sourceX + 90} ${y}`
  const up = `C${targetX - 30} ${y} ${targetX - 50} ${targetY} ${targetX} ${targetY}`
  return [`M${sourceX} ${sourceY}${down}H${targetX - 80}${up}`, (sourceX + targetX) / 2, y]
}

export const edgePath = (ends: EdgeEndpoints): string => routeEdge(ends)[0]

/** Return the output port that a step's result selects, if any. */
export const portTaken = (result: Json | undefined) =>
  result && typeof result === "object" && !Array.isArray(result) && typeof result.path === "string"
    ? result.path
    : undefined

/** Return the CSS class of an edge from `port`: "taken", "unused", or empty if neither applies. */
export function edgeStatusClass(
  port: string | null,
  source: StepRunDisplay | undefined,
  target: StepRunDisplay | undefined,
): string {
  const [sourceStatus, targetStatus] = [source?.status, target?.status]
  const isTaken =
    (sourceStatus === "completed" || sourceStatus === "failed") && // an error port or a guard handles a failure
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
