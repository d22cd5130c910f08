/** Collapses the body of a loop on the canvas, without changing the definition. */

import { bodyPortOf, groupBySource, languageVersionOf } from "../../../graph/layout"
import type { EditorGraph, EditorEdge, EditorStep } from "../editorGraph"

/** Return the given steps and all steps that are reachable from them through `next`. */
export function reachableFrom(first: string[], next: (step: string) => string[]): Set<string> {
  const found = new Set(first)
  for (const id of found) for (const other of next(id)) found.add(other)
  return found
}

export function loopBodyOf(
  loop: EditorStep,
  outgoing: Map<string, EditorEdge[]>,
  level: number,
): Set<string> {
  const port = bodyPortOf(loop.data.node, level)
  const first = port ? (outgoing.get(loop.id) ?? []).filter(({ sourceHandle }) => sourceHandle === port) : []
  const targets = (edges: EditorEdge[] = []) =>
    edges.map(({ target }) => target).filter((id) => id !== loop.id)
  return reachableFrom(targets(first), (id) => targets(outgoing.get(id)))
}

/** Return the body of each collapsed loop, by loop ID. */
export function foldedBodies({ steps, edges, rest }: EditorGraph): Map<string, Set<string>> {
  const loops = steps.filter(({ isFolded }) => isFolded)
  if (!loops.length) return new Map()
  const outgoing = groupBySource(edges)
  const folds = new Map(loops.map((loop) => [loop.id, loopBodyOf(loop, outgoing, languageVersionOf(rest))]))
  // Loops on a cycle would hide each other, and leave nothing to expand.
  const isOnCycle = (loop: string, body: Set<string>) => [...body].some((id) => folds.get(id)?.has(loop))
  return new Map([...folds].filter(([loop, body]) => !isOnCycle(loop, body)))
}

export const hiddenSteps = (graph: EditorGraph) =>
  new Set([...foldedBodies(graph).values()].flatMap((body) => [...body]))

export const withFold = (graph: EditorGraph, loop: string, isFolded: boolean): EditorGraph => ({
  ...graph,
  steps: graph.steps.map((step) => (step.id === loop ? { ...step, isFolded } : step)),
})

/** Expand all loops that contain the step. */
export const revealStep = (graph: EditorGraph, step: string) =>
  [...foldedBodies(graph)].reduce(
    (next, [loop, body]) => (body.has(step) ? withFold(next, loop, false) : next),
    graph,
  )
