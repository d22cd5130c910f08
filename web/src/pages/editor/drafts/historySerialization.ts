/** Converts the undo history to and from the text of a draft. Each entry is a patch against its neighbour. */

import type { Definition, Workflow } from "../../../api"
import type { LocalDraft } from "../../../drafts/localDraftStore"
import { fromJson } from "../../../json"
import { normalizeDefinition } from "../../../components/workflowFiles"
import {
  definitionAt,
  type HistoryEntry,
  restoreGraph,
  UNDO_STEPS_MAX,
  type EditHistory,
} from "../editHistory"
import { type Patch, applyPatch, createPatch } from "./patch"

interface StoredEntry {
  version?: number
  hash?: string
  patch?: Patch
}

/** Caches serialized entries, because an edit changes only the entry next to the present state. */
const textCache = new WeakMap<HistoryEntry, { from: Definition; text: string }>()

function serializeEntries(entries: HistoryEntry[], present: Definition): string[] {
  return entries.toReversed().map((entry, depth, all) => {
    const from = depth ? definitionAt(all[depth - 1]) : present
    if (textCache.get(entry)?.from !== from) {
      const stored: StoredEntry = {
        version: entry.base?.version,
        hash: entry.base?.hash,
        patch: createPatch(from, definitionAt(entry)),
      }
      textCache.set(entry, { from, text: JSON.stringify(stored) })
    }
    return textCache.get(entry)!.text
  })
}

/** Serialize the undo and redo entries. `present` is the current definition. */
export const serializeHistory = ({ past, future }: EditHistory, present: Definition) => ({
  past: serializeEntries(past, present),
  future: serializeEntries(future, present),
})

/**
 * Restore the history from a draft. Throws if the draft is not a workflow.
 *
 * `known` is any version of the draft's workflow, or undefined if that was deleted.
 */
export function deserializeHistory(
  { head, workflow, past, future }: LocalDraft,
  known: Workflow | undefined,
): EditHistory {
  const baseOf = (version: number | null | undefined, hash = ""): Workflow | undefined => {
    if (!head.workflow_id || !version) return undefined
    if (known?.version === version && (!hash || known.hash === hash)) return known
    const { name = "", created_at = "" } = known ?? {}
    return { id: head.workflow_id, version, name, description: "", hash, created_at, steps_total: 0 }
  }
  const present = fromJson(workflow) as Definition
  const parseEntries = (texts: string[]) => {
    const entries: HistoryEntry[] = []
    try {
      for (const text of texts.slice(0, UNDO_STEPS_MAX)) {
        const { version, hash, patch } = fromJson(text) as StoredEntry
        const from = entries[0]?.definition ?? present
        const entry = {
          base: version ? baseOf(version, hash) : baseOf(head.version, head.hash),
          definition: applyPatch(from, patch) as Definition,
        }
        if (patch && !("fields" in patch)) normalizeDefinition(entry.definition)
        textCache.set(entry, { from, text })
        entries.unshift(entry)
      }
    } catch {
      // API clients can store invalid drafts. The history ends at the first unreadable entry.
    }
    return entries
  }
  const base = baseOf(head.version, head.hash)
  return {
    base,
    present: restoreGraph(present),
    past: parseEntries(past),
    future: parseEntries(future),
    name: "",
  }
}
