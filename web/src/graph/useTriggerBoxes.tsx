/** Loads a workflow's triggers for its graph, and opens the dialog that creates or edits one. */

import { lazy, Suspense, useMemo, useState } from "react"
import { TRIGGER_KINDS, useWorkflowTriggers } from "../triggers/useWorkflowTriggers"
import type { TriggerBox } from "./TriggerNode"

const TriggerDialog = lazy(() => import("../triggers/TriggerDialog"))

/** `workflow` is null for a workflow that was never saved. The caller renders the returned `dialog`. */
export function useTriggerBoxes(workflow: string | null) {
  const { triggers, reload } = useWorkflowTriggers(workflow)
  const [opened, setOpened] = useState<{ name?: string }>()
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
    /** The name of the first webhook, if there is one. */
    webhook: triggers.find(({ kind }) => kind === "webhook")?.name,
    add: () => setOpened({}),
    dialog: opened && workflow && (
      <Suspense>
        <TriggerDialog
          workflow={workflow}
          name={opened.name}
          onSaved={reload}
          onClose={() => setOpened(undefined)}
        />
      </Suspense>
    ),
  }
}

export type TriggerBoxes = ReturnType<typeof useTriggerBoxes>
