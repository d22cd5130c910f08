/** The executions that the page is about, as a file. */

import { useEffect, useRef, useState } from "react"
import { ask, Problem } from "../../api"
import { save } from "../../files"
import { bytes } from "../../format"
import { Dialog } from "../../parts/basics"
import { Form } from "../../parts/Form"
import { SelectField } from "../../parts/SimpleFields"
import { pathOf } from "./asking"
import { Freshness, Gaps } from "./parts"
import { isLog, type Scope } from "./scope"
import type { Fresh } from "./shapes"

const FORMATS: [string, string][] = [
  ["parquet", "Parquet"],
  ["csv", "CSV"],
  ["xes", "XES"],
  ["ocel", "OCEL 2.0"],
]
const TABLES = ["executions", "steps", "waits"].map((name): [string, string] => [name, name])

function periodOf({ workflow, last, since, until }: Scope): string {
  const end = until ? ` before ${until}` : ""
  if (since) return `since ${since}${end && ` and${end}`}`
  if (!last && isLog(workflow)) return end.trim() || "at any time"
  return `in the last ${last ?? "7d"}${end}`
}

export function ExportDialog({ scope, onClose }: { scope: Scope; onClose: () => void }) {
  const [format, setFormat] = useState("parquet")
  const [table, setTable] = useState("executions")
  const [saved, setSaved] = useState<Fresh & { text: string }>()
  const stop = useRef<AbortController>(undefined)
  useEffect(() => () => stop.current?.abort(), [])
  const hasTable = format === "parquet" || format === "csv"
  const work = async () => {
    setSaved(undefined)
    stop.current = new AbortController()
    const path = pathOf("export", { ...scope, version: undefined, format, table: hasTable ? table : "" })
    const answer = await ask(path, { signal: stop.current.signal })
    const file = await answer.blob().catch(() => {
      const advice = "Try it again, or use `thaiyyal-node analytics export`."
      throw new Problem(0, "page", "The export broke off, and nothing was saved.", advice)
    })
    const name = /filename="(.+)"/.exec(answer.headers.get("Content-Disposition") ?? "")?.[1] ?? "export"
    save({ name, content: () => file })
    const text = `Saved as ${name}, ${bytes(file.size)}`
    const fresh = JSON.parse(answer.headers.get("X-Thaiyyal-Export") ?? "null") as Fresh | null
    if (!fresh?.gaps.length) return text
    setSaved({ ...fresh, text }) // the dialog stays, so that the gaps are read
    return ""
  }
  return (
    <Dialog title={`Export ${scope.workflow ?? "all workflows"}`} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <p>
          The executions of all versions that ended {periodOf(scope)}. The browser holds the whole file before
          it saves it: for gigabytes use <code>thaiyyal-node analytics export</code>.
        </p>
        <SelectField label="Format" value={format} onText={setFormat} options={FORMATS} />
        {hasTable && <SelectField label="Table" value={table} onText={setTable} options={TABLES} />}
        {saved && (
          <div role="status">
            {saved.text}. <Freshness of={saved} />
            <Gaps of={saved} />
          </div>
        )}
        <footer>
          <button className="primary">Download</button>
        </footer>
      </Form>
    </Dialog>
  )
}
