/** Renders an edge along its route, and derives its style from a run. */

import { BaseEdge, type EdgeProps } from "@xyflow/react"
import { memo } from "react"
import type { Json } from "../api"
import type { Route } from "./edgeRouting"
import { ALWAYS_PORT } from "./layout"
import type { StepRunDisplay } from "./StepNode"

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
    !(port && port !== ALWAYS_PORT && source?.port !== undefined && source.port !== port)
  return isTaken ? "taken" : targetStatus === "skipped" || sourceStatus === "skipped" ? "unused" : ""
}

export const EDGE_TYPES = {
  default: memo(
    ({ data, label }: EdgeProps) =>
      data && <BaseEdge {...(data as Route)} label={label} interactionWidth={20} />,
  ),
}
