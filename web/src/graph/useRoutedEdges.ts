/** Adds a route to each React Flow edge. Unchanged edges retain their object identity, so they do not rerender. */

import type { Edge, Node } from "@xyflow/react"
import { useMemo, useRef } from "react"
import { type Route, routeEdges, type StepShape } from "./edgeRouting"
import type { StepData } from "./StepNode"

interface RoutingOptions {
  hasLabels?: boolean
  /** The nodes that are being dragged. Only their edges are routed again until they are dropped. */
  dragged?: ReadonlyMap<string, unknown>
}

export function useRoutedEdges(nodes: Node[], edges: Edge[], { hasLabels, dragged }: RoutingOptions): Edge[] {
  const cache = useRef({
    shape: "",
    routes: new Map<string, Route>(),
    edges: new WeakMap<Edge, Edge>(),
  }).current
  return useMemo(() => {
    const steps = new Map<string, StepShape>()
    for (const { id, position, data } of nodes) {
      const { ports, isErrorJoined, isUndoJoined } = data as Partial<StepData>
      if (ports) steps.set(id, { x: position.x, y: position.y, ports, isErrorJoined, isUndoJoined })
    }
    const shape = dragged?.size
      ? ""
      : JSON.stringify([
          [...steps],
          edges.map((edge) => [edge.id, edge.source, edge.sourceHandle, edge.target]),
        ])
    if (!shape || shape !== cache.shape) {
      if (shape) cache.routes.clear()
      const stale = shape
        ? edges
        : edges.filter(({ source, target }) => dragged!.has(source) || dragged!.has(target))
      for (const [{ id }, route] of routeEdges(steps, stale, hasLabels)) cache.routes.set(id, route)
      cache.shape = shape
    }
    return edges.map((edge) => {
      const [data, last] = [cache.routes.get(edge.id), cache.edges.get(edge)]
      if (!last || last.data?.path !== data?.path) cache.edges.set(edge, { ...edge, data })
      return cache.edges.get(edge)!
    })
  }, [nodes, edges, hasLabels, dragged])
}
