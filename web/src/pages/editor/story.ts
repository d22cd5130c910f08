/** A drawing with its way back and forth. Pure. */

import type { Definition, Workflow } from "../../api"
import { isPoint } from "../../graph/layout"
import { checked, withOwnIds } from "../../parts/opening"
import type { Fault } from "../../parts/useValidation"
import { definitionOf, type Drawing, drawingOf, EMPTY, placed } from "./drawing"

export const STEPS_BACK_MAX = 100

/** How it was. What was read from a draft is drawn only when somebody goes there: a hundred would take seconds. */
export interface Moment {
  base: Workflow | undefined
  drawing?: Drawing
  definition?: Definition
}

export interface Story {
  base: Workflow | undefined // the version that is changed, maybe without its payload; of a new workflow there is none
  present: Drawing
  past: Moment[]
  future: Moment[]
  name: string // of the last change
  doubts?: Fault[] // about the file that was opened by it
}

/** Level 1 takes keys in any letter case and steps of one id, and the canvas does not. Throws for what is no workflow. */
export const drawable = (found: unknown) => withOwnIds(checked(found).definition).definition

export const begun = (base: Workflow | undefined, definition = base?.workflow ?? EMPTY): Story => ({
  base,
  present: drawingOf(drawable(definition)),
  past: [],
  future: [],
  name: "",
})

/** With each step where it stood, also on top of another. Throws for what is no workflow. */
export function redrawn(found: unknown): Drawing {
  const definition = drawable(found)
  const stood = definition.nodes!.filter(({ position }) => isPoint(position))
  return placed(drawingOf(definition), new Map(stood.map(({ id, position }) => [id, position!])))
}

export const definitionAt = (moment: Moment) => (moment.definition ??= definitionOf(moment.drawing!))
const drawingAt = (moment: Moment) => moment.drawing ?? redrawn(moment.definition)
const momentOf = ({ base, present }: Story): Moment => ({ base, drawing: present })

/** Changes under one `name` that follow each other are one step back. */
export function changed(story: Story, name: string, present: Drawing, doubts?: Fault[]): Story {
  const { base, past, name: lastName } = story
  return {
    base,
    doubts,
    present,
    past: name && name === lastName ? past : [...past.slice(1 - STEPS_BACK_MAX), momentOf(story)],
    future: [],
    name,
  }
}

export function undone(story: Story): Story {
  const { past, future } = story
  const to = past.at(-1)
  if (!to) return story
  const left = [...future, momentOf(story)]
  return { base: to.base, present: drawingAt(to), past: past.slice(0, -1), future: left, name: "" }
}

export function redone(story: Story): Story {
  const { past, future } = story
  const to = future.at(-1)
  if (!to) return story
  const left = [...past, momentOf(story)]
  return { base: to.base, present: drawingAt(to), past: left, future: future.slice(0, -1), name: "" }
}
