/** The drawing with its way back and forth, kept while it is not saved. */

import { useCallback, useEffect, useState } from "react"
import type { Definition, Workflow } from "../../../api"
import type { Fault } from "../../../parts/useValidation"
import { type Drawing, drawingOf } from "../drawing"
import { begun, changed, forget, isAnyUnsaved, keep, kept, redone, type Story, undone } from "../story"

/** What a drawing begins as when it is of no registered workflow. `name`: `execution ID`, `example NAME`. */
export interface Beginning {
  name: string
  definition: Definition
}

// Also from another page: the drawings are in this one's memory.
addEventListener("beforeunload", (event) => isAnyUnsaved() && event.preventDefault())

export function useStory(workflow: Workflow | undefined, isLatest: boolean, beginning?: Beginning) {
  const first = () =>
    beginning ? { ...begun(undefined), present: drawingOf(beginning.definition) } : begun(workflow)
  const [story, setStory] = useState<Story>(() => (!beginning && kept(workflow, isLatest)) || first())
  useEffect(() => keep(story), [story])
  const setDrawing = useCallback(
    (next: (before: Drawing) => Drawing) =>
      setStory((before) => ({ ...before, present: next(before.present) })),
    [],
  )
  const change = useCallback(
    (name: string, next: (before: Drawing) => Drawing, doubts?: Fault[]) =>
      setStory((before) => changed(before, name, next(before.present), doubts)),
    [],
  )
  const undo = useCallback(() => setStory(undone), [])
  const redo = useCallback(() => setStory(redone), [])
  const discard = () => {
    forget(story)
    setStory(first())
  }
  const saved = () => {
    forget(story)
    setStory((before) => ({ ...before, past: [], future: [] }))
  }
  /** The same whenever this draft is opened again. */
  const key = beginning?.name ?? workflow?.id ?? ""
  return { key, story, setDrawing, change, undo, redo, discard, saved }
}
