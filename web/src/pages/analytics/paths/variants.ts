/** Paths in words, and as a graph of their own where there is no definition to draw them on. */

import type { Definition } from "../../../api"
import type { DirectlyFollows, PathVariant } from "../types"

/** `check`, `item ×3–40`, `pay`. In a log an activity may follow itself. */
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

/** What the address calls a path: its place in the list changes with the counts. FNV-1a. */
export function variantId({ steps }: Pick<PathVariant, "steps">): string {
  let hash = 0x811c9dc5
  for (const letter of JSON.stringify(steps)) hash = Math.imul(hash ^ letter.codePointAt(0)!, 0x01000193)
  return (hash >>> 0).toString(36)
}

export const edgeKey = ({ source, target }: Omit<DirectlyFollows, "count">) =>
  JSON.stringify([source, target])

/** How often one step came right after another, the most frequent first. */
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
  /** Of each node but the start and the end. An activity may have any name, theirs too. */
  steps: Map<string, string>
  /** Of each edge of the definition, in its order. */
  drawn: DirectlyFollows[]
}

/** That a step follows itself is no edge: it would lie behind the step. */
export function buildFollowsGraph(follows: DirectlyFollows[]): FollowsGraph {
  const drawn = follows.filter(({ source, target }) => source === null || source !== target)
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
      edges: drawn.map(({ source, target }) => ({
        source: source === null ? "start" : ids.get(source)!,
        target: target === null ? "end" : ids.get(target)!,
      })),
    },
    steps: new Map([...ids].map(([name, id]) => [id, name])),
    drawn,
  }
}
