/**
 * Remembers the last import, with the user's edits to its workflows.
 *
 * It outlives the editor, because saving one of the workflows leaves that page. It is dropped when the report or the
 * tab is closed.
 */

import { useState } from "react"
import type { Definition } from "../../../api"
import { useDraftServices } from "../../../drafts/userDrafts"
import type { ImportResult } from "./foreignFormats"

export interface FileImport extends ImportResult {
  /** The file name. */
  name: string
}

let lastImport: { owner: string; of: FileImport } | undefined

export function useImport(definition: Definition) {
  const { owner } = useDraftServices().localStore
  const [known, setKnown] = useState(lastImport?.owner === owner ? lastImport.of : undefined)
  const setImport = (next: FileImport | undefined) => {
    lastImport = next && { owner, of: next }
    setKnown(next)
  }
  const id = definition.workflow_id ?? ""
  const openId = known && Object.hasOwn(known.workflows, id) ? id : undefined
  /**
   * `found` is undefined while the canvas shows an unrelated workflow. `openId` is the ID of the imported one that it
   * shows.
   */
  return { found: openId || !definition.nodes?.length ? known : undefined, openId, setImport }
}
