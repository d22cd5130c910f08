/** A story as the texts of a draft, and back. Each step of the way is what differs from its neighbour. Pure. */

import type { Definition, Workflow } from "../../../api"
import type { Copy } from "../../../drafts/shelf"
import { fromJson } from "../../../json"
import { checked } from "../../../parts/opening"
import { definitionAt, type Moment, redrawn, STEPS_BACK_MAX, type Story } from "../story"
import { type Patch, patched, patchOf } from "./patch"

interface Step {
  version?: number
  hash?: string
  patch?: Patch
}

/** Only the step beside the present is another one after a change. */
const written = new WeakMap<Moment, { from: Definition; text: string }>()

function textsOf(moments: Moment[], present: Definition): string[] {
  return moments.toReversed().map((moment, far, all) => {
    const from = far ? definitionAt(all[far - 1]) : present
    if (written.get(moment)?.from !== from) {
      const step: Step = {
        version: moment.base?.version,
        hash: moment.base?.hash,
        patch: patchOf(from, definitionAt(moment)),
      }
      written.set(moment, { from, text: JSON.stringify(step) })
    }
    return written.get(moment)!.text
  })
}

/** `present`: the definition of the story's drawing. */
export const wayOf = ({ past, future }: Story, present: Definition) => ({
  past: textsOf(past, present),
  future: textsOf(future, present),
})

/** `known`: some version of its workflow, unless that is deleted. Throws where it is no workflow. */
export function storyOf({ head, workflow, past, future }: Copy, known: Workflow | undefined): Story {
  const baseOf = (version: number | null | undefined, hash = ""): Workflow | undefined => {
    if (!head.workflow_id || !version) return undefined
    if (known?.version === version && (!hash || known.hash === hash)) return known
    const { name = "", created_at = "" } = known ?? {}
    return { id: head.workflow_id, version, name, description: "", hash, created_at, steps_total: 0 }
  }
  const present = fromJson(workflow) as Definition
  const momentsOf = (texts: string[]) => {
    const moments: Moment[] = []
    try {
      for (const text of texts.slice(0, STEPS_BACK_MAX)) {
        const { version, hash, patch } = fromJson(text) as Step
        const from = moments[0]?.definition ?? present
        const moment = {
          base: version ? baseOf(version, hash) : baseOf(head.version, head.hash),
          definition: patched(from, patch) as Definition,
        }
        if (patch && !("fields" in patch)) checked(moment.definition)
        written.set(moment, { from, text })
        moments.unshift(moment)
      }
    } catch {
      // Programs may write drafts, too: the way ends where it cannot be read.
    }
    return moments
  }
  const base = baseOf(head.version, head.hash)
  return { base, present: redrawn(present), past: momentsOf(past), future: momentsOf(future), name: "" }
}
