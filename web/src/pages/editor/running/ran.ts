/** The drawing that an execution has run. Pure. */

import type { Definition, Execution, WorkflowNode } from "../../../api"
import { isSame } from "../drafts/merge"
import { drawable } from "../story"

/** A trial runs a part of a drawing, and has all of it beside; undefined for what is no trial. Whoever starts an
 * execution may write such a key and such a tag: they count where the steps that ran are those of that drawing. */
export function drawingOfTrial(ran: Definition, tags: Execution["tags"]): Definition | undefined {
  const { step, workflow } = (ran._trial ?? {}) as { step?: string | null; workflow?: Definition }
  if (!tags.trial || (tags.trial !== "*" && tags.trial !== step)) return undefined
  try {
    const [part, whole] = [ran, workflow].map(drawable)
    const drawn = new Map(whole.nodes!.map((node) => [node.id, node]))
    const isDrawn = ({ id, type, data }: WorkflowNode) =>
      id.startsWith("$") ||
      type?.startsWith("$") ||
      (drawn.has(id) && isSame([type, data], [drawn.get(id)!.type, drawn.get(id)!.data]))
    const hasSameLanguage = (part.language === 2) === (whole.language === 2)
    return hasSameLanguage && part.nodes!.every(isDrawn) ? workflow : undefined
  } catch {
    return undefined // it is no workflow
  }
}
