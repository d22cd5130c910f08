/** A drawing with its way back and forth. Pure. */

import type { Definition, Workflow } from "../../api"
import { isPoint } from "../../graph/layout"
import { normalizeDefinition, withUniqueIds } from "../../components/workflowFiles"
import type { ValidationIssue } from "../../components/useValidation"
import { definitionOf, type Drawing, drawingOf, EMPTY_DEFINITION, withPositions } from "./drawing"

export const UNDO_STEPS_MAX = 100

/** How it was. What was read from a draft is drawn only when somebody goes there: a hundred would take seconds. */
export interface HistoryEntry {
  base: Workflow | undefined
  drawing?: Drawing
  definition?: Definition
}

export interface EditHistory {
  base: Workflow | undefined // the version that is changed, maybe without its payload; of a new workflow there is none
  present: Drawing
  past: HistoryEntry[]
  future: HistoryEntry[]
  name: string // of the last change
  doubts?: ValidationIssue[] // about the file that was opened by it
}

/** Level 1 takes keys in any letter case and steps of one id, and the canvas does not. Throws for what is no workflow. */
export const normalizeForCanvas = (found: unknown) =>
  withUniqueIds(normalizeDefinition(found).definition).definition

export const createHistory = (
  base: Workflow | undefined,
  definition = base?.workflow ?? EMPTY_DEFINITION,
): EditHistory => ({
  base,
  present: drawingOf(normalizeForCanvas(definition)),
  past: [],
  future: [],
  name: "",
})

/** With each step where it stood, also on top of another. Throws for what is no workflow. */
export function restoreDrawing(found: unknown): Drawing {
  const definition = normalizeForCanvas(found)
  const positioned = definition.nodes!.filter(({ position }) => isPoint(position))
  return withPositions(drawingOf(definition), new Map(positioned.map(({ id, position }) => [id, position!])))
}

export const definitionAt = (entry: HistoryEntry) => (entry.definition ??= definitionOf(entry.drawing!))
const drawingAt = (entry: HistoryEntry) => entry.drawing ?? restoreDrawing(entry.definition)
const currentEntry = ({ base, present }: EditHistory): HistoryEntry => ({ base, drawing: present })

/** Changes under one `name` that follow each other are one step back. */
export function recordChange(
  history: EditHistory,
  name: string,
  present: Drawing,
  doubts?: ValidationIssue[],
): EditHistory {
  const { base, past, name: lastName } = history
  return {
    base,
    doubts,
    present,
    past: name && name === lastName ? past : [...past.slice(1 - UNDO_STEPS_MAX), currentEntry(history)],
    future: [],
    name,
  }
}

export function undoChange(history: EditHistory): EditHistory {
  const { past, future } = history
  const to = past.at(-1)
  if (!to) return history
  const entries = [...future, currentEntry(history)]
  return { base: to.base, present: drawingAt(to), past: past.slice(0, -1), future: entries, name: "" }
}

export function redoChange(history: EditHistory): EditHistory {
  const { past, future } = history
  const to = future.at(-1)
  if (!to) return history
  const entries = [...past, currentEntry(history)]
  return { base: to.base, present: drawingAt(to), past: entries, future: future.slice(0, -1), name: "" }
}
