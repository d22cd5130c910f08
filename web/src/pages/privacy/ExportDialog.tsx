/** The dialog that exports a copy of a data subject's data. */

import { useEffect, useRef, useState } from "react"
import { apiFetch, Problem, jsonPostInit } from "../../api"
import { save } from "../../files"
import { bytes } from "../../format"
import { ReasonField } from "../../masks/RevealScope"
import { Dialog } from "../../components/basics"
import { Form } from "../../components/Form"
import type { SubjectTotals } from "./SubjectSearch"
import { Checkbox } from "./components"

/** The last form values, because an export that needs approval must be resubmitted unchanged. */
let pendingExport: { subject: string; reason: string; shared: boolean } | undefined

export function ExportDialog({
  subject,
  totals,
  fingerprint,
  onClose,
}: {
  subject: string
  totals: SubjectTotals
  fingerprint: string | undefined
  onClose: () => void
}) {
  const [reason, setReason] = useState(pendingExport?.subject === subject ? pendingExport.reason : "")
  const [shared, setShared] = useState(pendingExport?.subject === subject && pendingExport.shared)
  const [isDownloading, setDownloading] = useState(false)
  const stop = useRef<AbortController>(undefined)
  useEffect(() => () => stop.current?.abort(), [])
  const work = async () => {
    pendingExport = { subject, reason, shared }
    stop.current = new AbortController()
    const response = await apiFetch("/v1/data/export", {
      ...jsonPostInit({ subject, shared }),
      reason: reason.trim(),
      signal: stop.current.signal,
    })
    pendingExport = undefined
    setDownloading(true)
    const archive = await response.blob().catch(() => undefined)
    setDownloading(false)
    if (!archive)
      throw new Problem(
        0,
        "page",
        "The export was interrupted, and no file was saved.",
        "Try again, or use `thaiyyal-node privacy export`, which reports the cause and supports larger exports.",
      )
    // The file name omits the subject, because browsers retain the names of downloads.
    const name = `export-${new Date().toISOString().slice(0, 10)}.zip`
    save({ name, content: () => archive })
    return `Saved as ${name}, ${bytes(archive.size)}`
  }
  return (
    <Dialog title="Export this person's data" onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <p>
          Download a ZIP file with the unmasked data of <b>{subject}</b>, as <code>index.html</code> and{" "}
          <code>data.json</code>. The export is recorded in the audit log.
        </p>
        <ReasonField classes={totals.classes} reason={reason} onText={setReason} />
        {totals.executions + totals.shared > 0 && (
          <Checkbox
            label="Include data that is shared with other data subjects"
            hint="Review this data before you share the export."
            isOn={shared}
            onChange={setShared}
          />
        )}
        <p>
          <small>
            If approval is required, approvers see <code>{fingerprint}</code> instead of the person's
            identifier.
          </small>
        </p>
        <footer>
          {isDownloading && <em role="status">Preparing the export…</em>}
          <button className="primary">Export</button>
        </footer>
      </Form>
    </Dialog>
  )
}
