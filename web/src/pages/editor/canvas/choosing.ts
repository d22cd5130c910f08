/** What is chosen on the canvas, and which step comes next for who goes by keys. */

import { several } from "../../../format"
import type { Drawing } from "../drawing"
import { foldsOf, hiddenOf, revealed } from "./folding"
import { notesOf } from "./notes"

export interface Choice {
  steps?: string[]
  edges?: string[]
  notes?: string[]
}

export const choiceOf = ({ steps, edges, rest, chosenNotes = [] }: Drawing): Required<Choice> => ({
  steps: steps.filter(({ selected }) => selected).map(({ id }) => id),
  edges: edges.filter(({ selected }) => selected).map(({ id }) => id),
  notes: chosenNotes.length ? notesOf(rest).flatMap(({ id }) => (chosenNotes.includes(id) ? id : [])) : [],
})

/** These and nothing else. What stays as it was is the same object, and is not drawn again. */
export function chosen(drawing: Drawing, { steps = [], edges = [], notes = [] }: Choice): Drawing {
  const marked = <T extends { id: string; selected?: boolean }>(all: T[], ids: string[]) => {
    const wanted = new Set(ids)
    const isRight = ({ id, selected }: T) => !!selected === wanted.has(id)
    return all.every(isRight)
      ? all
      : all.map((one) => (isRight(one) ? one : { ...one, selected: !one.selected }))
  }
  const next = {
    ...drawing,
    steps: marked(drawing.steps, steps),
    edges: marked(drawing.edges, edges),
    chosenNotes: notes,
  }
  return steps.length === 1 ? revealed(next, steps[0]) : next
}

/** The chosen steps, and what is folded into them: it is moved, copied and removed with its loop. */
export function heldOf(drawing: Drawing): Set<string> {
  const held = new Set(choiceOf(drawing).steps)
  for (const [loop, body] of foldsOf(drawing)) if (held.has(loop)) for (const id of body) held.add(id)
  return held
}

export function everything(drawing: Drawing): Choice {
  const hidden = hiddenOf(drawing)
  return {
    steps: drawing.steps.map(({ id }) => id).filter((id) => !hidden.has(id)),
    notes: notesOf(drawing.rest).map(({ id }) => id),
  }
}

export interface Thing {
  kind: "steps" | "notes"
  id: string
}

export type Way = "ArrowLeft" | "ArrowRight" | "ArrowUp" | "ArrowDown"

/** Right and left follow the edges; down and up go through all that is drawn, column by column. */
export function beside(drawing: Drawing, from: Thing | undefined, way: Way): Thing | undefined {
  const hidden = hiddenOf(drawing)
  const all = [
    ...drawing.steps.flatMap(({ id, position }) =>
      hidden.has(id) ? [] : { kind: "steps" as const, id, position },
    ),
    ...notesOf(drawing.rest).map(({ id, position }) => ({ kind: "notes" as const, id, position })),
  ].sort((a, b) => a.position.x - b.position.x || a.position.y - b.position.y)
  const place = all.findIndex(({ kind, id }) => kind === from?.kind && id === from.id)
  if (!from || place < 0) return all[0]
  if (way === "ArrowDown" || way === "ArrowUp") return all[place + (way === "ArrowDown" ? 1 : -1)]
  const [here, there] =
    way === "ArrowRight" ? (["source", "target"] as const) : (["target", "source"] as const)
  const joined = new Set(drawing.edges.filter((edge) => edge[here] === from.id).map((edge) => edge[there]))
  const off = ({ position }: (typeof all)[number]) => Math.abs(position.y - all[place].position.y)
  return all.filter(({ kind, id }) => kind === "steps" && joined.has(id)).sort((a, b) => off(a) - off(b))[0]
}

/** `2 steps and 1 note` */
export const inWords = (steps: number, notes: number) =>
  [steps && several(steps, "step"), notes && several(notes, "note")].filter(Boolean).join(" and ")
