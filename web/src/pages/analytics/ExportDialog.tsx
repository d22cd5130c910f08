/** The dialog that downloads the selected executions as a file. */

import { useState } from "react"
import { Dialog } from "../../components/basics"
import { Form } from "../../components/Form"
import { SelectField } from "../../components/fields/SimpleFields"
import { analyticsPath, useDownload } from "./queries"
import { Freshness, DataGapWarning } from "./components"
import { isImportedLog, type AnalyticsScope } from "./scope"
import type { DataCompleteness } from "./types"

const FORMATS: [string, string][] = [
  ["parquet", "Parquet"],
  ["csv", "CSV"],
  ["xes", "XES"],
  ["ocel", "OCEL 2.0"],
]
const TABLES = ["executions", "steps", "waits"].map((name): [string, string] => [name, name])

function describePeriod({ workflow, last, since, until }: AnalyticsScope): string {
  const end = until ? ` before ${until}` : ""
  if (since) return `since ${since}${end && ` and${end}`}`
  if (!last && isImportedLog(workflow)) return end.trim() || "at any time"
  return `in the last ${last ?? "7d"}${end}`
}

export function ExportDialog({ scope, onClose }: { scope: AnalyticsScope; onClose: () => void }) {
  const [format, setFormat] = useState("parquet")
  const [table, setTable] = useState("executions")
  const [saved, setSaved] = useState<DataCompleteness & { text: string }>()
  const download = useDownload("thaiyyal-node analytics export")
  const hasTable = format === "parquet" || format === "csv"
  const work = async () => {
    setSaved(undefined)
    const path = analyticsPath("export", {
      ...scope,
      version: undefined,
      format,
      table: hasTable ? table : "",
    })
    const { text, headers } = await download(path)
    const fresh = JSON.parse(headers.get("X-Thaiyyal-Export") ?? "null") as DataCompleteness | null
    if (!fresh || (!fresh.gaps.length && !fresh.withheld?.length)) return text
    setSaved({ ...fresh, text }) // leave the dialog open so that the user sees the data gaps
    return ""
  }
  return (
    <Dialog title={`Export ${scope.workflow ?? "all workflows"}`} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <p>
          Export the executions of all versions that ended {describePeriod(scope)}. The browser loads the
          whole file into memory, so for very large exports, use <code>thaiyyal-node analytics export</code>.
        </p>
        <SelectField label="Format" value={format} onText={setFormat} options={FORMATS} />
        {hasTable && <SelectField label="Table" value={table} onText={setTable} options={TABLES} />}
        {saved && (
          <div role="status">
            {saved.text}. <Freshness of={saved} />
            <DataGapWarning of={saved} />
          </div>
        )}
        <footer>
          <button className="primary">Download</button>
        </footer>
      </Form>
    </Dialog>
  )
}
