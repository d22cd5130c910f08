/** The hook that holds the editor's undo history, and stores it as a draft until the workflow is saved. */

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

/** A starting point that is not a registered workflow. `name` is `execution ID` or `example NAME`. */
export interface InitialWorkflow {
  name: string
  definition: Definition
}

export interface EditorOptions {
  latest: Workflow | undefined
  beginning: InitialWorkflow | undefined
  /** The draft to resume. */
  copy: LocalDraft | undefined
  /** Receives the ID under which the draft can be reopened. */
  onDraft: (id: string) => void
}

export type DraftHistory = ReturnType<typeof useDraftHistory>

export function useDraftHistory({ latest, beginning, copy, onDraft }: EditorOptions) {
  const desk = useDraftServices()
  const [keeper] = useState(() => {
    const first = () => createHistory(beginning ? undefined : latest, beginning?.definition)
    return new DraftSession(desk, { copy, first, latest, origin: beginning?.name })
  })
  /** A key that is the same whenever this draft is reopened. */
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
      /** Continue with the merged definition, based on a newer version. */
      rebase: (base: Workflow, merged: Definition) =>
        keeper.update((before) => ({ ...recordChange(before, "", restoreDrawing(merged)), base })),
      settle: () => keeper.update((before) => (before.name ? { ...before, name: "" } : before)),
      saved: () => keeper.end({ ...keeper.story, past: [], future: [], name: "" }),
    }),
    [keeper],
  )
  return { key, story, keeper, ...actions }
}

/** Return whether the draft has become the latest version, for example through an approved change request. */
function isSavedAs({ isDraft, story: { base, present } }: DraftSession, latest: Workflow): boolean {
  if (!isDraft || (base && isSameVersion(latest, base))) return false
  return isDeepEqual(definitionOf(present), latest.workflow)
}

/** Notify the session of changes in other tabs, and when this tab is hidden or closed. Return a cleanup function. */
function watchBrowserEvents(keeper: DraftSession): () => void {
  const { shelf } = keeper.desk
  const controller = new AbortController()
  const { signal } = controller
  // A hidden tab does not render other tabs' edits until it is visible again.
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
