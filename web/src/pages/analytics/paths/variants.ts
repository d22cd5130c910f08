/** Converts paths to labels, and to a directly-follows graph for when no definition is available. */

import type { Definition } from "../../../api"
import type { DirectlyFollows, PathVariant } from "../types"

/**
 * Return a path's step labels with repeats collapsed, such as `check`, `item ×3–40`, `pay`.
 *
 * Repeats come from loops, or from an activity that follows itself in an imported log.
 */
export function collapseRepeats({ steps, loops }: Pick<PathVariant, "steps" | "loops">): string[] {
  const runs: { step: string; min: number; max: number }[] = []
  for (const step of steps) {
    const last = runs.at(-1)
    if (last?.step === step) last.max = ++last.min
    else runs.push({ step, min: 1, max: 1 })
  }
  return runs.map((run) => {
    const { step, min, max } = loops.find((loop) => loop.step === run.step) ?? run
    return max === 1 ? step : `${step} ×${min}${max > min ? `–${max}` : ""}`
  })
}

/** Return an FNV-1a hash that identifies a path in the URL. Its list position would change with the counts. */
export function variantId({ steps }: Pick<PathVariant, "steps">): string {
  let hash = 0x811c9dc5
  for (const letter of JSON.stringify(steps)) hash = Math.imul(hash ^ letter.codePointAt(0)!, 0x01000193)
  return (hash >>> 0).toString(36)
}

export const edgeKey = ({ source, target }: Omit<DirectlyFollows, "count">) =>
  JSON.stringify([source, target])

/** Count how often each step directly followed another, most frequent pair first. */
export function countDirectlyFollows(
  variants: Pick<PathVariant, "steps" | "executions">[],
): DirectlyFollows[] {
  const found = new Map<string, DirectlyFollows>()
  for (const { steps, executions } of variants)
    for (const [place, target] of [...steps, null].entries()) {
      const ends = { source: steps[place - 1] ?? null, target }
      found.set(edgeKey(ends), { ...ends, count: (found.get(edgeKey(ends))?.count ?? 0) + executions })
    }
  return [...found.values()].sort((one, other) => other.count - one.count)
}

export interface FollowsGraph {
  definition: Definition
  /** Step names by node ID, without the start and end nodes. IDs are generated, as a step may be named "start". */
  steps: Map<string, string>
  /** The pair that each edge of `definition` represents, in the same order. */
  visibleEdges: DirectlyFollows[]
}

/** Build the directly-follows graph. Self-loops are omitted, because the step would hide them. */
export function buildFollowsGraph(follows: DirectlyFollows[]): FollowsGraph {
  const visibleEdges = follows.filter(({ source, target }) => source === null || source !== target)
  const names = [...new Set(follows.flatMap(({ source, target }) => [source, target]))].filter(
    (name) => name !== null,
  )
  const ids = new Map(names.map((name, place) => [name, `step-${place}`]))
  const node = (id: string, label: string, type: string) => ({ id, type, data: { label } })
  return {
    definition: {
      nodes: [
        node("start", "Start", "start"),
        ...[...ids].map(([name, id]) => node(id, name, "step")),
        node("end", "End", "end"),
      ],
      edges: visibleEdges.map(({ source, target }) => ({
        source: source === null ? "start" : ids.get(source)!,
        target: target === null ? "end" : ids.get(target)!,
      })),
    },
    steps: new Map([...ids].map(([name, id]) => [id, name])),
    visibleEdges,
  }
}
