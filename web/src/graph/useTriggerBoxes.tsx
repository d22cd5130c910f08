/** Loads a workflow's triggers for its graph, and opens the dialog that creates or edits one. */

import { lazy, Suspense, useEffect, useMemo, useState } from "react"
import { updateQueryParams, useRoute } from "../route"
import { usePermission } from "../session"
import { TRIGGER_KINDS, useWorkflowTriggers } from "../triggers/useWorkflowTriggers"
import type { TriggerBox } from "./TriggerNode"

const TriggerDialog = lazy(() => import("../triggers/TriggerDialog"))

/** `workflow` is null for a workflow that was never saved. The caller renders the returned `dialog`. */
export function useTriggerBoxes(workflow: string | null) {
  const triggers = useWorkflowTriggers(workflow)
  // After saving a new workflow, the editor can link to its page with `?add=trigger`. The parameter is read only on
  // mount, because the editor also uses this hook, and still renders once with the new URL.
  const { query } = useRoute()
  const mayWrite = usePermission("workflows:write")
  const [startsOpen] = useState(mayWrite && query.get("add") === "trigger")
  const [opened, setOpened] = useState<{ name?: string } | undefined>(startsOpen ? {} : undefined)
  useEffect(() => {
    if (startsOpen) updateQueryParams({ add: undefined })
  }, [startsOpen])
  const boxes = useMemo(
    () =>
      triggers.map((trigger): TriggerBox => {
        const { label, icon } = TRIGGER_KINDS[trigger.kind]
        return { ...trigger, kind: label, icon, onOpen: () => setOpened({ name: trigger.name }) }
      }),
    [triggers],
  )
  return {
    boxes,
    /** The first webhook, if there is one. */
    webhook: triggers.find(({ kind }) => kind === "webhook"),
    add: () => setOpened({}),
    dialog: opened && workflow && (
      <Suspense>
        <TriggerDialog workflow={workflow} name={opened.name} onClose={() => setOpened(undefined)} />
      </Suspense>
    ),
  }
}

export type TriggerBoxes = ReturnType<typeof useTriggerBoxes>
