/** The editor's undo and redo history, as pure functions. */

import type { Definition, Workflow } from "../../api"
import { isPoint } from "../../graph/layout"
import { normalizeDefinition, withUniqueIds } from "../../components/workflowFiles"
import type { ValidationIssue } from "../../components/useValidation"
import { definitionOf, type EditorGraph, toEditorGraph, EMPTY_DEFINITION, withPositions } from "./editorGraph"

export const UNDO_STEPS_MAX = 100

/** One state in the history. Entries from a draft get their `EditorGraph` lazily, because 100 would take seconds. */
export interface HistoryEntry {
  base: Workflow | undefined
  graph?: EditorGraph
  definition?: Definition
}

export interface EditHistory {
  // The version being edited, possibly without its definition. It is undefined for a new workflow.
  base: Workflow | undefined
  present: EditorGraph
  past: HistoryEntry[]
  future: HistoryEntry[]
  name: string // the name of the last change
  warnings?: ValidationIssue[] // warnings from the last change, such as a file import
}

/**
 * Normalize a definition for the canvas. Throws if the value is not a workflow.
 *
 * Language version 1 allows keys in any letter case and duplicate step IDs, but the canvas does not.
 */
export const normalizeForCanvas = (found: unknown) =>
  withUniqueIds(normalizeDefinition(found).definition).definition

export const createHistory = (
  base: Workflow | undefined,
  definition = base?.workflow ?? EMPTY_DEFINITION,
): EditHistory => ({
  base,
  present: toEditorGraph(normalizeForCanvas(definition)),
  past: [],
  future: [],
  name: "",
})

/** Build an `EditorGraph` with the saved positions, even if steps overlap. Throws if the value is not a workflow. */
export function restoreGraph(found: unknown): EditorGraph {
  const definition = normalizeForCanvas(found)
  const positioned = definition.nodes!.filter(({ position }) => isPoint(position))
  return withPositions(
    toEditorGraph(definition),
    new Map(positioned.map(({ id, position }) => [id, position!])),
  )
}

export const definitionAt = (entry: HistoryEntry) => (entry.definition ??= definitionOf(entry.graph!))
const graphAt = (entry: HistoryEntry) => entry.graph ?? restoreGraph(entry.definition)
const currentEntry = ({ base, present }: EditHistory): HistoryEntry => ({ base, graph: present })

/** Record a change. Consecutive changes with the same non-empty `name` form one undo step. */
export function recordChange(
  history: EditHistory,
  name: string,
  present: EditorGraph,
  warnings?: ValidationIssue[],
): EditHistory {
  const { base, past, name: lastName } = history
  return {
    base,
    warnings,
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
  return { base: to.base, present: graphAt(to), past: past.slice(0, -1), future: entries, name: "" }
}

export function redoChange(history: EditHistory): EditHistory {
  const { past, future } = history
  const to = future.at(-1)
  if (!to) return history
  const entries = [...past, currentEntry(history)]
  return { base: to.base, present: graphAt(to), past: entries, future: future.slice(0, -1), name: "" }
}
