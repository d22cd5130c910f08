/** Plain-text notes on the canvas. They are stored in the definition under `_notes`, which the engine ignores. */

import type { Definition } from "../../../api"
import { isPoint, type Point } from "../../../graph/layout"
import { type EditorGraph, freeId } from "../editorGraph"

export const NOTES_MAX = 200
export const NOTE_CHARS_MAX = 4000
export const NOTE_SIZE_LIMITS = { min: 48, max: 4000 }
export const DEFAULT_NOTE_SIZE = { width: 220, height: 96 }

export interface Note {
  id: string
  text: string
  position: Point
  width: number
  height: number
}

/** Return all entries of `_notes`. Those that are not valid notes are preserved, but not shown. */
const entriesOf = ({ _notes }: Definition): unknown[] => (_notes == null ? [] : [_notes].flat())

function isNote(entry: unknown): entry is Note {
  const { id, text, position, width, height } = (entry ?? {}) as Partial<Note>
  const isSide = (side: unknown) => typeof side === "number" && side > 0 && side <= NOTE_SIZE_LIMITS.max
  return (
    typeof id === "string" && typeof text === "string" && isPoint(position) && isSide(width) && isSide(height)
  )
}

export function notesOf(rest: Definition): Note[] {
  const ids = new Set<string>()
  return entriesOf(rest)
    .filter(isNote)
    .filter(({ id }) => !ids.has(id) && ids.add(id))
    .slice(0, NOTES_MAX)
}

function withEntries(graph: EditorGraph, entries: unknown[]): EditorGraph {
  const { _notes, ...rest } = graph.rest
  return { ...graph, rest: entries.length ? { ...graph.rest, _notes: entries } : rest }
}

/** Replace each note with the result of `next`, or remove it if that is undefined. */
export function withNotes(graph: EditorGraph, next: (note: Note) => Note | undefined): EditorGraph {
  const [before, notes] = [entriesOf(graph.rest), new Set<unknown>(notesOf(graph.rest))]
  const entries = before.flatMap((entry) => (notes.has(entry) ? (next(entry as Note) ?? []) : [entry]))
  const isSame = entries.length === before.length && entries.every((entry, index) => entry === before[index])
  return isSame ? graph : withEntries(graph, entries)
}

export const withNote = (graph: EditorGraph, id: string, changes: Partial<Note>) =>
  withNotes(graph, (note) => (note.id === id ? { ...note, ...changes } : note))

/** Add notes under unused IDs, and select them. */
export function withNewNotes(graph: EditorGraph, notes: Note[]): EditorGraph {
  if (!notes.length) return { ...graph, selectedNotes: [] }
  const ids = new Set(notesOf(graph.rest).map(({ id }) => id))
  const added = notes.map((note) => {
    const id = freeId(ids, note.id)
    ids.add(id)
    return { ...note, id }
  })
  const next = withEntries(graph, [...entriesOf(graph.rest), ...added])
  return { ...next, selectedNotes: added.map(({ id }) => id) }
}
