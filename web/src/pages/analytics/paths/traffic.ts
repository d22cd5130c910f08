/**
 * Estimates how many executions followed each edge of a definition.
 *
 * The analytics tables record which steps an execution ran, but not which output ports it took. So an edge's count
 * is the number of executions that ran both of its steps, minus those that are known to have taken another port.
 */

import type { Definition, WorkflowEdge, WorkflowNode } from "../../../api"
import {
  bodyPortOf,
  groupBySource,
  renderedPortOf,
  ERROR_PORT,
  languageVersionOf,
  ALWAYS_PORT,
  DEFAULT_PORT,
  portsOf,
} from "../../../graph/layout"
import type { PathsResponse, PathVariant } from "../types"

export interface EdgeTraffic {
  count: number
  /** Whether `count` is only an upper bound. */
  isBound: boolean
}

/** Returns the number of executions that ran both steps. Pass the same step twice to get its own count. */
export type PairCounter = (one: string, other: string) => number

export function pairCounterForPaths({ steps, pairs, is_graph_whole }: PathsResponse): PairCounter {
  const taken = new Map(steps.map(({ step, executions }) => [step, executions]))
  const keyOf = (one: string, other: string) => JSON.stringify([one, other].sort())
  const together = new Map(pairs.map(({ a, b, executions }) => [keyOf(a, b), executions]))
  const paired = new Set(pairs.flatMap(({ a, b }) => [a, b]))
  return (one, other) => {
    const isCounted = one !== other && (is_graph_whole || (paired.has(one) && paired.has(other)))
    if (isCounted) return together.get(keyOf(one, other)) ?? 0
    return Math.min(taken.get(one) ?? 0, taken.get(other) ?? 0)
  }
}

export function pairCounterForVariant({ steps, executions }: PathVariant): PairCounter {
  const taken = new Set(steps)
  return (one, other) => (taken.has(one) && taken.has(other) ? executions : 0)
}

/** Return the traffic of each edge. `hasFailed` reports whether any attempt of a step failed. */
export function estimateTraffic(
  definition: Definition,
  countBoth: PairCounter,
  hasFailed: (step: string) => boolean,
): Map<WorkflowEdge, EdgeTraffic> {
  const [edges, level] = [definition.edges ?? [], languageVersionOf(definition)]
  const nodes = new Map((definition.nodes ?? []).map((node) => [node.id, node]))
  const nodeOf = (id: string) => nodes.get(id) ?? { id }
  // An edge from `always` is taken whenever an edge without a port would be.
  const portOf = (edge: WorkflowEdge) =>
    edge.sourceHandle === ALWAYS_PORT ? DEFAULT_PORT : renderedPortOf(edge, nodeOf(edge.source), level)
  const outgoing = groupBySource(edges)
  const incoming = groupBySource(edges.map((edge) => ({ source: edge.target, edge })))
  const isOnlyIncoming = (edge: WorkflowEdge) => incoming.get(edge.target)!.length === 1
  const isUnusedErrorPort = (step: string, port: string) =>
    level === 2 && port === ERROR_PORT && !hasFailed(step)

  // Each loop item can take a different port, so ports inside a loop are not mutually exclusive.
  const looped = new Set(
    edges
      .filter((edge) => portOf(edge) === bodyPortOf(nodeOf(edge.source), level))
      .map(({ target }) => target),
  )
  for (const id of looped) for (const { target } of outgoing.get(id) ?? []) looped.add(target)

  const estimateEdge = (edge: WorkflowEdge): EdgeTraffic => {
    const { source, target } = edge
    if (isUnusedErrorPort(source, portOf(edge))) return { count: 0, isBound: false }
    const traffic = { count: countBoth(source, target), isBound: false }
    if (isOnlyIncoming(edge)) return traffic
    const own = outgoing.get(source)!
    const ports = new Set([...portsOf(nodeOf(source), own, level), ...own.map(portOf)])
    for (const port of excludedPorts(portOf(edge), [...ports], nodeOf(source), level)) {
      if (isUnusedErrorPort(source, port)) continue
      const witness = own.find((other) => portOf(other) === port && isOnlyIncoming(other))?.target
      const others = witness === undefined ? undefined : countBoth(witness, target)
      if (others === undefined || (others && looped.has(source))) traffic.isBound = true
      else traffic.count = Math.max(0, traffic.count - others)
    }
    return traffic
  }
  const found = new Map(edges.map((edge) => [edge, estimateEdge(edge)]))
  // Every execution reached the step by some edge. If the upper bounds add up to no more than the step's count, they
  // are exact.
  for (const [step, into] of incoming) {
    const all = into.map(({ edge }) => found.get(edge)!)
    const isTight = all.reduce((sum, { count }) => sum + count, 0) <= countBoth(step, step)
    for (const traffic of all) traffic.isBound &&= !isTight && traffic.count > 0
  }
  return found
}

/** Return the ports that a step cannot take when it takes `port`. */
function excludedPorts(port: string, ports: string[], node: WorkflowNode, level: number): string[] {
  const others = ports.filter((one) => one !== port)
  const isNonExclusive = (one: string) =>
    one === DEFAULT_PORT || one === bodyPortOf(node, level) || (node.type === "approval" && one === "remind")
  if (port === ERROR_PORT) return others.filter((one) => one === DEFAULT_PORT || !isNonExclusive(one))
  if (isNonExclusive(port)) return others.filter((one) => port === DEFAULT_PORT && one === ERROR_PORT)
  return others.filter((one) => !isNonExclusive(one))
}
