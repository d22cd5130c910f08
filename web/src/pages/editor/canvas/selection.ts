/** The canvas selection, and the order of keyboard navigation. */

import { pluralize } from "../../../format"
import type { EditorGraph } from "../editorGraph"
import { foldedBodies, hiddenSteps, revealStep } from "./loopFolding"
import { notesOf } from "./notes"

export interface CanvasSelection {
  steps?: string[]
  edges?: string[]
  notes?: string[]
}

export const selectionOf = ({
  steps,
  edges,
  rest,
  selectedNotes = [],
}: EditorGraph): Required<CanvasSelection> => ({
  steps: steps.filter(({ selected }) => selected).map(({ id }) => id),
  edges: edges.filter(({ selected }) => selected).map(({ id }) => id),
  notes: selectedNotes.length
    ? notesOf(rest).flatMap(({ id }) => (selectedNotes.includes(id) ? id : []))
    : [],
})

/** Replace the selection. Unchanged items retain their object identity, so they are not rendered again. */
export function withSelection(
  graph: EditorGraph,
  { steps = [], edges = [], notes = [] }: CanvasSelection,
): EditorGraph {
  const applySelection = <T extends { id: string; selected?: boolean }>(all: T[], ids: string[]) => {
    const selectedIds = new Set(ids)
    const isRight = ({ id, selected }: T) => !!selected === selectedIds.has(id)
    return all.every(isRight)
      ? all
      : all.map((one) => (isRight(one) ? one : { ...one, selected: !one.selected }))
  }
  const next = {
    ...graph,
    steps: applySelection(graph.steps, steps),
    edges: applySelection(graph.edges, edges),
    selectedNotes: notes,
  }
  return steps.length === 1 ? revealStep(next, steps[0]) : next
}

/** Return the selected steps plus the bodies of collapsed loops, which are moved, copied and removed with them. */
export function selectedStepsWithBodies(graph: EditorGraph): Set<string> {
  const ids = new Set(selectionOf(graph).steps)
  for (const [loop, body] of foldedBodies(graph)) if (ids.has(loop)) for (const id of body) ids.add(id)
  return ids
}

export function fullSelection(graph: EditorGraph): CanvasSelection {
  const hidden = hiddenSteps(graph)
  return {
    steps: graph.steps.map(({ id }) => id).filter((id) => !hidden.has(id)),
    notes: notesOf(graph.rest).map(({ id }) => id),
  }
}

export interface CanvasItem {
  kind: "steps" | "notes"
  id: string
}

export type ArrowKey = "ArrowLeft" | "ArrowRight" | "ArrowUp" | "ArrowDown"

/**
 * Return the item that an arrow key moves to.
 *
 * Right and left follow the edges. Down and up visit all visible items, column by column.
 */
export function adjacentItem(
  graph: EditorGraph,
  from: CanvasItem | undefined,
  arrow: ArrowKey,
): CanvasItem | undefined {
  const hidden = hiddenSteps(graph)
  const all = [
    ...graph.steps.flatMap(({ id, position }) =>
      hidden.has(id) ? [] : { kind: "steps" as const, id, position },
    ),
    ...notesOf(graph.rest).map(({ id, position }) => ({ kind: "notes" as const, id, position })),
  ].sort((a, b) => a.position.x - b.position.x || a.position.y - b.position.y)
  const index = all.findIndex(({ kind, id }) => kind === from?.kind && id === from.id)
  if (!from || index < 0) return all[0]
  if (arrow === "ArrowDown" || arrow === "ArrowUp") return all[index + (arrow === "ArrowDown" ? 1 : -1)]
  const [here, there] =
    arrow === "ArrowRight" ? (["source", "target"] as const) : (["target", "source"] as const)
  const connected = new Set(graph.edges.filter((edge) => edge[here] === from.id).map((edge) => edge[there]))
  const distance = ({ position }: (typeof all)[number]) => Math.abs(position.y - all[index].position.y)
  return all
    .filter(({ kind, id }) => kind === "steps" && connected.has(id))
    .sort((a, b) => distance(a) - distance(b))[0]
}

/** Return a text such as "2 steps and 1 note". */
export const describeSelection = (steps: number, notes: number) =>
  [steps && pluralize(steps, "step"), notes && pluralize(notes, "note")].filter(Boolean).join(" and ")
