/** The last import, with its workflows as they were last drawn. It outlives the editor, which is left when one of them
 * is saved, and ends with its report or the tab. */

import { useState } from "react"
import type { Definition } from "../../../api"
import { useDesk } from "../../../drafts/desk"
import type { Imported } from "./foreign"

export interface Import extends Imported {
  /** Of the file. */
  name: string
}

let last: { owner: string; of: Import } | undefined

export function useImport(definition: Definition) {
  const { owner } = useDesk().shelf
  const [known, setKnown] = useState(last?.owner === owner ? last.of : undefined)
  const keep = (next: Import | undefined) => {
    last = next && { owner, of: next }
    setKnown(next)
  }
  const id = definition.workflow_id ?? ""
  const drawn = known && Object.hasOwn(known.workflows, id) ? id : undefined
  /** `found`: none while the canvas has something else. `drawn`: which of its workflows it has. */
  return { found: drawn || !definition.nodes?.length ? known : undefined, drawn, keep }
}
