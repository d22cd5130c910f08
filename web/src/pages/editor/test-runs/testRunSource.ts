/** Recovers the full workflow that a test run was made from. */

import type { Definition, Execution, WorkflowNode } from "../../../api"
import { isDeepEqual } from "../drafts/merge"
import { normalizeForCanvas } from "../editHistory"

/**
 * Return the full workflow of a test run, or undefined if the execution is not a test run.
 *
 * A test run executes part of a workflow, and carries all of it in `_trial`. Any caller can set that key and the
 * tag, so they are trusted only if the executed steps match that workflow.
 */
export function sourceOfTestRun(executed: Definition, tags: Execution["tags"]): Definition | undefined {
  const { step, workflow } = (executed._trial ?? {}) as { step?: string | null; workflow?: Definition }
  if (!tags.trial || (tags.trial !== "*" && tags.trial !== step)) return undefined
  try {
    const [part, whole] = [executed, workflow].map(normalizeForCanvas)
    const stepsById = new Map(whole.nodes!.map((node) => [node.id, node]))
    const matchesSource = ({ id, type, data }: WorkflowNode) =>
      id.startsWith("$") ||
      type?.startsWith("$") ||
      (stepsById.has(id) && isDeepEqual([type, data], [stepsById.get(id)!.type, stepsById.get(id)!.data]))
    const hasSameLanguage = (part.language === 2) === (whole.language === 2)
    return hasSameLanguage && part.nodes!.every(matchesSource) ? workflow : undefined
  } catch {
    return undefined // not a valid workflow
  }
}
