/** The report below the canvas: how each construct of an imported file was converted, and what remains to be done. */

import { ChevronDown, ChevronUp, Download, X } from "lucide-react"
import { useState } from "react"
import { save } from "../../../files"
import { count } from "../../../format"
import { renderInlineCode, More } from "../../../components/basics"
import { ActionButton } from "../../../components/Confirmation"
import { pageThatAdds } from "../../../components/remedies"
import { zipOf } from "../../../components/zip"
import { withSelection } from "../canvas/selection"
import type { CanvasActions } from "../canvas/useCanvasActions"
import { toEditorGraph } from "../editorGraph"
import { useEditor } from "../editorContext"
import { normalizeForCanvas } from "../editHistory"
import type { Construct } from "./foreignFormats"
import { isResolved } from "./placeholders"
import { usePrerequisites } from "./usePrerequisites"
import "./report.css"

const ROWS_MAX = 500

const ENGINE_NAMES: Record<string, string> = {
  serverless: "Serverless Workflow",
  states: "Amazon States Language",
  node_red: "Node-RED",
  airflow: "Airflow",
}
const VERDICTS: [Construct["verdict"] | "resolved", look: string, words: string][] = [
  ["not_carried_over", "is-failed", "not carried over"],
  ["different", "is-waiting", "different"],
  ["resolved", "is-completed", "resolved"],
  ["same", "is-completed", "the same"],
]

export function ImportReport({ steps: { lastImport, showAll } }: { steps: CanvasActions }) {
  const { definition, change, choose } = useEditor()
  const [isOpen, setOpen] = useState(true)
  const { found, openId, isTooLarge, setImport } = lastImport
  const exists = usePrerequisites(found?.to_make ?? [])
  if (!found) return null
  const workflows = openId ? { ...found.workflows, [openId]: definition } : found.workflows
  const [ids, files] = [Object.keys(workflows), Object.keys(found.files)]
  const showWorkflow = (id: string, step?: string) => {
    if (id === openId) return step && choose(step)
    const next = toEditorGraph(normalizeForCanvas(workflows[id]))
    setImport({ ...found, workflows })
    change("", () => (step ? withSelection(next, { steps: [step] }) : next))
    showAll()
    if (step) choose(step)
  }
  const download = () => {
    const texts = ids.map((id) => [`${id}.json`, `${JSON.stringify(workflows[id], null, 2)}\n`])
    const all = { ...Object.fromEntries(texts), ...found.files }
    save({ name: `${ids[0]}.zip`, content: () => zipOf(all) })
  }
  const groups = VERDICTS.map(([verdict, look, words]) => ({
    ...{ look, words },
    constructs: found.constructs.filter(
      (one) => (isResolved(one, workflows) ? "resolved" : one.verdict) === verdict,
    ),
  })).filter(({ constructs }) => constructs.length)
  const rows = groups.flatMap(({ constructs, ...group }) => constructs.map((one) => ({ ...one, ...group })))
  return (
    <section className="import-report" aria-label="Import report">
      <header>
        <h2 title={found.name}>Imported from {ENGINE_NAMES[found.engine] ?? found.engine}</h2>
        <div className="line" role="status">
          {groups.map(({ look, words, constructs }) => (
            <span key={words} className={`status ${look}`}>
              <i aria-hidden="true" />
              {count(constructs.length)} {words}
            </span>
          ))}
        </div>
        <div className="actions">
          <button
            className="icon quiet"
            aria-label={isOpen ? "Collapse report" : "Expand report"}
            onClick={() => setOpen(!isOpen)}
          >
            {isOpen ? <ChevronDown size={16} /> : <ChevronUp size={16} />}
          </button>
          <ActionButton
            className="icon quiet"
            aria-label="Close report"
            work={async () => setImport(undefined)}
            done="Report discarded"
            confirm={{
              title: "Discard the import report?",
              button: "Discard report",
              children: (
                <p>
                  The report is deleted, with any other workflows and files of the import that you have not
                  saved or downloaded. The workflow on the canvas is not affected.
                </p>
              ),
            }}
          >
            <X size={15} />
          </ActionButton>
        </div>
      </header>
      {isOpen && (
        <div className="pane" tabIndex={0} role="group" aria-label="Imported items">
          {(ids.length + files.length > 1 || !openId) && (
            <div className="line">
              <select
                aria-label="Imported workflow"
                value={openId ?? ""}
                onChange={({ target }) => showWorkflow(target.value)}
              >
                {!openId && <option value="">Select a workflow…</option>}
                {ids.map((id) => (
                  <option key={id}>{id}</option>
                ))}
              </select>
              <button onClick={download}>
                <Download size={13} aria-hidden="true" /> Download all
              </button>
              <small>
                {ids.length > 1 && `${ids.length} workflows. Save each one separately. `}
                {files.length > 0 && `Other files: ${files.join(", ")}`}
              </small>
            </div>
          )}
          {isTooLarge && (
            <p className="note wait">
              This report is too large to store with the draft, so a reload discards it.
            </p>
          )}
          <table className="plain">
            <tbody>
              {found.to_make.slice(0, ROWS_MAX).map((needed) => {
                const { kind, name, about, type } = needed
                const page = !exists(needed) && pageThatAdds(kind, name, type)
                return (
                  <tr key={`${kind} ${name}`}>
                    {exists(needed) ? <td>set up</td> : <td className="wait">needs setup</td>}
                    <th scope="row">
                      {page ? <a href={page}>{name}</a> : name}{" "}
                      <small>{[kind, type].filter(Boolean).join(": ")}</small>
                    </th>
                    <td>{renderInlineCode(about)}</td>
                  </tr>
                )
              })}
              {rows.slice(0, ROWS_MAX).map(({ name, kind, how, workflow, steps, look, words }, index) => (
                <tr key={index}>
                  <td>
                    <span className={`status ${look}`}>
                      <i aria-hidden="true" />
                      {words}
                    </span>
                  </td>
                  <th scope="row">
                    {steps?.length ? (
                      <button className="link" onClick={() => showWorkflow(workflow || ids[0], steps[0])}>
                        {name || steps[0]}
                      </button>
                    ) : (
                      name
                    )}{" "}
                    <small>
                      {kind}
                      {workflow && workflow !== openId && `, in ${workflow}`}
                    </small>
                  </th>
                  <td>
                    {words === "resolved"
                      ? "Its placeholder was replaced or deleted."
                      : renderInlineCode(how ?? "")}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
          <More left={rows.length - ROWS_MAX} of="item" />
        </div>
      )}
    </section>
  )
}
