/** The last import, with its workflows as they were last drawn. It outlives the editor, which is left when one of them
 * is saved, and ends with its report or the tab. */

import { useState } from "react"
import type { Definition } from "../../../api"
import { useDraftServices } from "../../../drafts/userDrafts"
import type { ImportResult } from "./foreignFormats"

export interface FileImport extends ImportResult {
  /** Of the file. */
  name: string
}

let lastImport: { owner: string; of: FileImport } | undefined

export function useImport(definition: Definition) {
  const { owner } = useDraftServices().shelf
  const [known, setKnown] = useState(lastImport?.owner === owner ? lastImport.of : undefined)
  const keep = (next: FileImport | undefined) => {
    lastImport = next && { owner, of: next }
    setKnown(next)
  }
  const id = definition.workflow_id ?? ""
  const drawn = known && Object.hasOwn(known.workflows, id) ? id : undefined
  /** `found`: none while the canvas has something else. `drawn`: which of its workflows it has. */
  return { found: drawn || !definition.nodes?.length ? known : undefined, drawn, keep }
}
