/** The index of the manual, and the dialog that says where to read one of its pages. */

import { useEffect, useState } from "react"
import { CommandLine, Dialog, renderInlineCode } from "../basics"

export interface ManualPage {
  /** The path of the Markdown file below `docs/`. */
  path: string
  title: string
  summary: string
  keywords: string
}

/** Load the index. The result is undefined until it has loaded, and empty if it cannot be loaded. */
export function useManual(): ManualPage[] | undefined {
  const [pages, setPages] = useState<ManualPage[]>()
  useEffect(() => {
    import("./manualIndex.json").then(
      (index) => setPages(index.default),
      () => setPages([]),
    )
  }, [])
  return pages
}

/** Shows a page's summary and file. There is no URL to link to, because nodes do not serve the manual. */
export const ManualDialog = ({ page, onClose }: { page: ManualPage; onClose: () => void }) => (
  <Dialog title={page.title} onClose={onClose}>
    <p>{renderInlineCode(page.summary)}</p>
    <h3>Read the full page in the Thaiyyal Node repository</h3>
    <CommandLine text={`docs/${page.path}`} label="Copy path" />
    <small>
      To read the manual as a searchable site, run <code>make docs</code> there.
    </small>
  </Dialog>
)
