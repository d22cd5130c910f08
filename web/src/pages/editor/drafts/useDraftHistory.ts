/** The drawing with its way back and forth, kept as a draft while it is not saved. */

import { useEffect, useMemo, useState, useSyncExternalStore } from "react"
import type { Definition, Workflow } from "../../../api"
import { hasMemoryOnlyDrafts, useDraftServices } from "../../../drafts/userDrafts"
import type { LocalDraft } from "../../../drafts/localDraftStore"
import { showToast } from "../../../components/basics"
import type { ValidationIssue } from "../../../components/useValidation"
import { definitionOf, type Drawing } from "../drawing"
import { createHistory, recordChange, redoChange, restoreDrawing, undoChange } from "../editHistory"
import { DraftSession } from "./draftSession"
import { isSameVersion } from "./savePlan"
import { isDeepEqual } from "./merge"
import { NEW_DRAFT } from "./draftLookup"

/** What a drawing begins as when it is of no registered workflow. `name`: `execution ID`, `example NAME`. */
export interface InitialWorkflow {
  name: string
  definition: Definition
}

export interface EditorOptions {
  latest: Workflow | undefined
  beginning: InitialWorkflow | undefined
  /** The draft that goes on. */
  copy: LocalDraft | undefined
  /** Gets the id by which the draft is found again. */
  onDraft: (id: string) => void
}

export type DraftHistory = ReturnType<typeof useDraftHistory>

export function useDraftHistory({ latest, beginning, copy, onDraft }: EditorOptions) {
  const desk = useDraftServices()
  const [keeper] = useState(() => {
    const first = () => createHistory(beginning ? undefined : latest, beginning?.definition)
    return new DraftSession(desk, { copy, first, latest, origin: beginning?.name })
  })
  /** The same whenever this draft is opened again. */
  const [key] = useState(keeper.story.base?.id ?? (copy ? copy.head.origin : beginning?.name) ?? keeper.id)
  const story = useSyncExternalStore(keeper.subscribe, () => keeper.story)
  const id = useSyncExternalStore(keeper.subscribe, () => keeper.isDraft && keeper.id)
  useEffect(() => watchBrowserEvents(keeper), [keeper])
  useEffect(() => {
    if (id) onDraft(id)
    else if (location.hash.includes("draft=")) onDraft(NEW_DRAFT)
  }, [id, onDraft])
  useEffect(() => {
    if (!latest?.workflow || !isSavedAs(keeper, latest)) return
    keeper.end()
    showToast(`Your draft has become version ${latest.version}.`)
  }, [keeper, latest])

  const actions = useMemo(
    () => ({
      setDrawing: (next: (before: Drawing) => Drawing) =>
        keeper.update((before) => {
          const present = next(before.present)
          return present === before.present ? before : { ...before, present }
        }),
      change: (name: string, next: (before: Drawing) => Drawing, doubts?: ValidationIssue[]) =>
        keeper.update((before) => recordChange(before, name, next(before.present), doubts)),
      undo: () => keeper.update(undoChange),
      redo: () => keeper.update(redoChange),
      /** Goes on from a newer version, with what was merged. */
      rebase: (base: Workflow, merged: Definition) =>
        keeper.update((before) => ({ ...recordChange(before, "", restoreDrawing(merged)), base })),
      settle: () => keeper.update((before) => (before.name ? { ...before, name: "" } : before)),
      saved: () => keeper.end({ ...keeper.story, past: [], future: [], name: "" }),
    }),
    [keeper],
  )
  return { key, story, keeper, ...actions }
}

/** As after a save that others had to agree to. */
function isSavedAs({ isDraft, story: { base, present } }: DraftSession, latest: Workflow): boolean {
  if (!isDraft || (base && isSameVersion(latest, base))) return false
  return isDeepEqual(definitionOf(present), latest.workflow)
}

/** Until what it gives is called, the keeper hears of other tabs and of the end of this one. */
function watchBrowserEvents(keeper: DraftSession): () => void {
  const { shelf } = keeper.desk
  const controller = new AbortController()
  const { signal } = controller
  // A tab that nobody sees draws nothing anew.
  const stop = shelf.listen((id, update) => {
    if (!document.hidden || update?.isEnded || update?.movedTo) keeper.hear(id, update)
  })
  const onVisibilityChange = () => (document.hidden ? keeper.leave() : keeper.follow())
  const onUnload = (event: Event) => {
    keeper.store()
    if (hasMemoryOnlyDrafts(shelf)) event.preventDefault()
  }
  document.addEventListener("visibilitychange", onVisibilityChange, { signal })
  addEventListener("pagehide", keeper.store, { signal })
  addEventListener("beforeunload", onUnload, { signal })
  keeper.follow()
  return () => {
    keeper.leave()
    controller.abort()
    stop()
  }
}
