/** The Ctrl-K command palette, which finds pages, actions, workflows, executions and manual pages. */

import { useEffect, useMemo, useState } from "react"
import type { Workflow } from "../../api"
import { useQuery } from "../../live"
import { PAGES } from "../../pages"
import { href } from "../../route"
import { useSession } from "../../session"
import { Dialog } from "../basics"
import { listOf, useAllRows } from "../pagination"
import { ACTIONS } from "./actions"
import { search, type Searchable } from "./search"

const WORKFLOWS = listOf<Workflow>("workflows")
const EXECUTION_ID = /^(?=.*\d)[0-9a-f]{6,26}$/

interface Result {
  title: string
  about: string
  target: string
  summary?: string
}

interface ManualPage {
  /** The path of the Markdown file below `docs/`. */
  path: string
  title: string
  summary: string
  keywords: string
}

type Entry = Result & Searchable

/** Return the results for the text, and whether all sources have loaded. */
function useResults(text: string): [Result[], boolean] {
  const { rows: workflows, isWhole } = useAllRows("/v1/workflows", WORKFLOWS)
  const { data: manual, error } = useQuery<ManualPage[]>("/assets/manual.json", { live: false })
  const { permissions } = useSession().who
  const results = useMemo(() => {
    const isPermitted = ({ may }: { may: string }) => permissions.includes(may)
    const entries = [
      ...PAGES.filter(isPermitted).map(({ name, title, keywords, key }): Entry => {
        return { kind: "page", title, id: name, keywords, about: key ? `g ${key}` : "", target: href([name]) }
      }),
      ...ACTIONS.filter(isPermitted).map((action): Entry => ({ ...action, kind: "action", about: "Action" })),
      ...workflows.map(({ id, name }): Entry => {
        const target = href(["workflows", id])
        return { kind: "workflow", title: name || id, id, about: `Workflow ${id}`, target }
      }),
      // Manual pages wait for the workflows, so that an early Enter does not open one instead of a workflow.
      ...(isWhole && manual ? manual : []).map((page): Entry => ({
        ...page,
        kind: "manual",
        about: "Manual",
        target: href(["manual", ...page.path.replace(/\.md$/, "").split("/")]),
      })),
    ]
    const found: Result[] = search(entries, text)
    const id = text.trim().toLowerCase()
    if (EXECUTION_ID.test(id))
      found.unshift({ title: id, about: "Execution", target: href(["executions", id]) })
    const address = text.trim()
    if (workflows.some(({ id }) => address.startsWith(`${id}/`) && address !== `${id}/`))
      found.unshift({
        title: address,
        about: "Execution with this business key",
        target: href(["executions", address]),
      })
    return found
  }, [workflows, isWhole, manual, permissions, text])
  return [results, isWhole && !!(manual || error)]
}

export function Palette({ onClose }: { onClose: () => void }) {
  const [text, setText] = useState("")
  const [chosen, setChosen] = useState(0)
  const [isAwaited, setAwaited] = useState(false) // Enter was pressed before there was a result.
  const [results, isComplete] = useResults(text)
  const open = ({ target }: Result) => {
    location.hash = target
    onClose()
  }
  useEffect(() => {
    if (!isAwaited || !results[chosen]) return
    setAwaited(false)
    open(results[chosen])
  }, [isAwaited, results])
  const move = (step: number) => {
    const next = Math.max(0, Math.min(chosen + step, results.length - 1))
    setChosen(next)
    document.getElementById(`result-${next}`)?.scrollIntoView({ block: "nearest" })
  }
  return (
    <Dialog title="Go to" onClose={onClose}>
      <input
        className="big"
        placeholder="Page, action, workflow, execution ID, WORKFLOW/KEY or help topic"
        aria-label="Go to"
        role="combobox"
        aria-expanded="true"
        aria-controls="palette-results"
        aria-activedescendant={results[chosen] ? `result-${chosen}` : undefined}
        value={text}
        onChange={(event) => {
          setText(event.target.value)
          setChosen(0)
          setAwaited(false)
        }}
        onKeyDown={(event) => {
          if (event.key === "ArrowDown") move(1)
          else if (event.key === "ArrowUp") move(-1)
          else if (event.key === "Enter") results[chosen] ? open(results[chosen]) : setAwaited(!isComplete)
          else return
          event.preventDefault()
        }}
      />
      <div className="palette-results">
        <ul key={text} id="palette-results" role="listbox" aria-label="Results">
          {results.map((result, index) => (
            <li
              key={index}
              id={`result-${index}`}
              role="option"
              title={result.summary}
              aria-selected={index === chosen}
              onMouseMove={() => setChosen(index)}
              onClick={() => open(result)}
            >
              <span>{result.title}</span>
              <small>{result.about}</small>
            </li>
          ))}
        </ul>
        {!results.length && <p role="status">{isComplete ? "No results" : "Loading…"}</p>}
      </div>
      <p className="hint shortcuts">
        In lists: <kbd>/</kbd> filter, <kbd>j</kbd> <kbd>k</kbd> move, <kbd>x</kbd> select, <kbd>Enter</kbd>{" "}
        open
      </p>
    </Dialog>
  )
}
