/** The drawing that an execution has run. Pure. */

import type { Definition, Execution, WorkflowNode } from "../../../api"
import { isDeepEqual } from "../drafts/merge"
import { normalizeForCanvas } from "../editHistory"

/** A trial runs a part of a drawing, and has all of it beside; undefined for what is no trial. Whoever starts an
 * execution may write such a key and such a tag: they count where the steps that ran are those of that drawing. */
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
    return undefined // it is no workflow
  }
}
