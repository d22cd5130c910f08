/** The Ctrl-K command palette, which finds pages, actions, workflows, executions and manual pages. */

import { useEffect, useMemo, useState } from "react"
import type { Workflow } from "../../api"
import { useQuery } from "../../live"
import { PAGES } from "../../pages"
import { useManualSearch } from "../../pages/manual/useManualSearch"
import { href } from "../../route"
import { useSession } from "../../session"
import { Dialog } from "../basics"
import { listOf, useAllRows } from "../pagination"
import { ACTIONS } from "./actions"
import { type Result, search, type Searchable } from "./search"
import { useExecutionResults } from "./useExecutionResults"

const WORKFLOWS = listOf<Workflow>("workflows")
const FULL_TEXT_MATCHES_MAX = 5
const MANUAL = "Manual"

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
  const named = useMemo(() => {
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
      ...(manual ?? []).map((page): Entry => ({
        ...page,
        kind: "manual",
        about: MANUAL,
        target: href(["manual", ...page.path.replace(/\.md$/, "").split("/")]),
      })),
    ]
    return search(entries, text)
  }, [workflows, manual, permissions, text])
  const [executions, hasExecutions] = useExecutionResults(text)
  const fullText = useManualSearch(text)
  const sections = fullText.matches
    .filter(({ target }) => !named.some((page) => page.target === target.split("?")[0]))
    .slice(0, FULL_TEXT_MATCHES_MAX)
    .map(({ title, heading, target, excerpt }) => ({
      title: heading ? `${title} › ${heading}` : title,
      about: MANUAL,
      target,
      summary: excerpt.join(""),
    }))
  const results = [
    ...named.filter(({ kind }) => kind !== "manual"),
    ...executions,
    ...named.filter(({ kind }) => kind === "manual"),
    ...sections,
  ]
  return [results, isWhole && !!(manual || error) && hasExecutions && !fullText.isLoading]
}

export function Palette({ onClose }: { onClose: () => void }) {
  const [text, setText] = useState("")
  const [chosen, setChosen] = useState(0)
  const [isAwaited, setAwaited] = useState(false) // Enter was pressed before the best result was known.
  const [results, isComplete] = useResults(text)
  const open = ({ target }: Result) => {
    location.hash = target
    onClose()
  }
  // A workflow or an execution that is still loading would come before a manual page.
  const isKnown = isComplete || chosen > 0 || (!!results.length && results[0].about !== MANUAL)
  useEffect(() => {
    if (!isAwaited || !isKnown) return
    setAwaited(false)
    if (results[chosen]) open(results[chosen])
  }, [isAwaited, isKnown])
  const move = (step: number) => {
    const next = Math.max(0, Math.min(chosen + step, results.length - 1))
    setChosen(next)
    document.getElementById(`result-${next}`)?.scrollIntoView({ block: "nearest" })
  }
  return (
    <Dialog title="Go to" onClose={onClose}>
      <input
        className="big"
        placeholder="Page, action, workflow, business key, execution ID or help topic"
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
          else if (event.key === "Enter") setAwaited(true)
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
