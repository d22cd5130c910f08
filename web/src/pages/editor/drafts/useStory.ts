/** The drawing with its way back and forth, kept as a draft while it is not saved. */

import { useEffect, useMemo, useState, useSyncExternalStore } from "react"
import type { Definition, Workflow } from "../../../api"
import { isAnyAtRisk, useDesk } from "../../../drafts/desk"
import type { Copy } from "../../../drafts/shelf"
import { say } from "../../../parts/basics"
import type { Fault } from "../../../parts/useValidation"
import { definitionOf, type Drawing } from "../drawing"
import { begun, changed, redone, redrawn, undone } from "../story"
import { Keeper } from "./keeper"
import { isVersion } from "./meeting"
import { isSame } from "./merge"
import { NEW } from "./opening"

/** What a drawing begins as when it is of no registered workflow. `name`: `execution ID`, `example NAME`. */
export interface Beginning {
  name: string
  definition: Definition
}

export interface Opened {
  latest: Workflow | undefined
  beginning: Beginning | undefined
  /** The draft that goes on. */
  copy: Copy | undefined
  /** Gets the id by which the draft is found again. */
  onDraft: (id: string) => void
}

export type Draft = ReturnType<typeof useStory>

export function useStory({ latest, beginning, copy, onDraft }: Opened) {
  const desk = useDesk()
  const [keeper] = useState(() => {
    const first = () => begun(beginning ? undefined : latest, beginning?.definition)
    return new Keeper(desk, { copy, first, latest, origin: beginning?.name })
  })
  /** The same whenever this draft is opened again. */
  const [key] = useState(keeper.story.base?.id ?? (copy ? copy.head.origin : beginning?.name) ?? keeper.id)
  const story = useSyncExternalStore(keeper.subscribe, () => keeper.story)
  const id = useSyncExternalStore(keeper.subscribe, () => keeper.isDraft && keeper.id)
  useEffect(() => watch(keeper), [keeper])
  useEffect(() => {
    if (id) onDraft(id)
    else if (location.hash.includes("draft=")) onDraft(NEW)
  }, [id, onDraft])
  useEffect(() => {
    if (!latest?.workflow || !isSavedAs(keeper, latest)) return
    keeper.end()
    say(`Your draft has become version ${latest.version}.`)
  }, [keeper, latest])

  const ways = useMemo(
    () => ({
      setDrawing: (next: (before: Drawing) => Drawing) =>
        keeper.update((before) => {
          const present = next(before.present)
          return present === before.present ? before : { ...before, present }
        }),
      change: (name: string, next: (before: Drawing) => Drawing, doubts?: Fault[]) =>
        keeper.update((before) => changed(before, name, next(before.present), doubts)),
      undo: () => keeper.update(undone),
      redo: () => keeper.update(redone),
      /** Goes on from a newer version, with what was merged. */
      rebase: (base: Workflow, merged: Definition) =>
        keeper.update((before) => ({ ...changed(before, "", redrawn(merged)), base })),
      settle: () => keeper.update((before) => (before.name ? { ...before, name: "" } : before)),
      saved: () => keeper.end({ ...keeper.story, past: [], future: [], name: "" }),
    }),
    [keeper],
  )
  return { key, story, keeper, ...ways }
}

/** As after a save that others had to agree to. */
function isSavedAs({ isDraft, story: { base, present } }: Keeper, latest: Workflow): boolean {
  if (!isDraft || (base && isVersion(latest, base))) return false
  return isSame(definitionOf(present), latest.workflow)
}

/** Until what it gives is called, the keeper hears of other tabs and of the end of this one. */
function watch(keeper: Keeper): () => void {
  const { shelf } = keeper.desk
  const over = new AbortController()
  const { signal } = over
  // A tab that nobody sees draws nothing anew.
  const stop = shelf.listen((id, news) => {
    if (!document.hidden || news?.isEnded || news?.movedTo) keeper.hear(id, news)
  })
  const onLook = () => (document.hidden ? keeper.leave() : keeper.follow())
  const onUnload = (event: Event) => {
    keeper.store()
    if (isAnyAtRisk(shelf)) event.preventDefault()
  }
  document.addEventListener("visibilitychange", onLook, { signal })
  addEventListener("pagehide", keeper.store, { signal })
  addEventListener("beforeunload", onUnload, { signal })
  keeper.follow()
  return () => {
    keeper.leave()
    over.abort()
    stop()
  }
}
