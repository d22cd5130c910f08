/** Applies `withLoopItems` to every edit, using the pinned, last and declared outputs of the steps. */

import { useCallback, useRef } from "react"
import type { EditorState } from "./editorContext"
import { declaredOutputOf } from "./fields/resultPlaceholders"
import { withLoopItems } from "./loopItems"
import type { StepType } from "./steps/catalogue"
import type { StepOutcome } from "./test-runs/outcomes"
import { pinnedValues } from "./test-runs/samples"

/** Wrap `change`. The result has a stable identity, because the canvas stores it in its handlers. */
export function useLoopItems(
  change: EditorState["change"],
  types: StepType[],
  outcomes: Map<string, StepOutcome>,
): EditorState["change"] {
  const latest = useRef({ types, outcomes })
  latest.current = { types, outcomes }
  return useCallback(
    (name, next, warnings) =>
      change(
        name,
        (before) =>
          withLoopItems(before, next(before), (node) => [
            pinnedValues(before.rest, "results")[node.id],
            latest.current.outcomes.get(node.id)?.value,
            declaredOutputOf(latest.current.types, node),
          ]),
        warnings,
      ),
    [change],
  )
}
