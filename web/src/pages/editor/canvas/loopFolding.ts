/** Collapses the body of a loop on the canvas, without changing the definition. */

import { bodyPortOf, groupBySource, languageVersionOf } from "../../../graph/layout"
import type { Drawing, DrawnEdge, DrawnStep } from "../drawing"

/** Return the given steps and all steps that are reachable from them through `next`. */
export function reachableFrom(first: string[], next: (step: string) => string[]): Set<string> {
  const found = new Set(first)
  for (const id of found) for (const other of next(id)) found.add(other)
  return found
}

export function loopBodyOf(loop: DrawnStep, outgoing: Map<string, DrawnEdge[]>, level: number): Set<string> {
  const port = bodyPortOf(loop.data.node, level)
  const first = port ? (outgoing.get(loop.id) ?? []).filter(({ sourceHandle }) => sourceHandle === port) : []
  const targets = (edges: DrawnEdge[] = []) =>
    edges.map(({ target }) => target).filter((id) => id !== loop.id)
  return reachableFrom(targets(first), (id) => targets(outgoing.get(id)))
}

/** Return the body of each collapsed loop, by loop ID. */
export function foldedBodies({ steps, edges, rest }: Drawing): Map<string, Set<string>> {
  const loops = steps.filter(({ isFolded }) => isFolded)
  if (!loops.length) return new Map()
  const outgoing = groupBySource(edges)
  const folds = new Map(loops.map((loop) => [loop.id, loopBodyOf(loop, outgoing, languageVersionOf(rest))]))
  // Loops on a cycle would hide each other, and leave nothing to expand.
  const isOnCycle = (loop: string, body: Set<string>) => [...body].some((id) => folds.get(id)?.has(loop))
  return new Map([...folds].filter(([loop, body]) => !isOnCycle(loop, body)))
}

export const hiddenSteps = (drawing: Drawing) =>
  new Set([...foldedBodies(drawing).values()].flatMap((body) => [...body]))

export const withFold = (drawing: Drawing, loop: string, isFolded: boolean): Drawing => ({
  ...drawing,
  steps: drawing.steps.map((step) => (step.id === loop ? { ...step, isFolded } : step)),
})

/** Expand all loops that contain the step. */
export const revealStep = (drawing: Drawing, step: string) =>
  [...foldedBodies(drawing)].reduce(
    (next, [loop, body]) => (body.has(step) ? withFold(next, loop, false) : next),
    drawing,
  )
