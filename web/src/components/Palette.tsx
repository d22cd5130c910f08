/** The Ctrl-K command palette, which jumps to a page, workflow or execution. */

import { useEffect, useMemo, useState } from "react"
import type { Workflow } from "../api"
import { PAGES } from "../pages"
import { href } from "../route"
import { useSession } from "../session"
import { Dialog } from "./basics"
import { listOf, useAllRows } from "./pagination"

const WORKFLOWS = listOf<Workflow>("workflows")

export function Palette({ onClose }: { onClose: () => void }) {
  const [text, setText] = useState("")
  const [chosen, setChosen] = useState(0)
  const [isAwaited, setAwaited] = useState(false) // Enter was pressed before the workflows loaded.
  const { rows: workflows, isWhole } = useAllRows("/v1/workflows", WORKFLOWS)
  const { permissions } = useSession().who
  const results = useMemo(() => {
    const all = [
      ...PAGES.filter(({ may }) => permissions.includes(may)).map(({ name, title, key }) => ({
        title,
        about: key ? `g ${key}` : name,
        target: href([name]),
      })),
      ...workflows.map(({ id, name }) => ({
        title: name || id,
        about: `workflow ${id}`,
        target: href(["workflows", id]),
      })),
    ]
    const searchText = text.trim().toLowerCase()
    const found = all
      .filter(({ title, about }) => `${title} ${about}`.toLowerCase().includes(searchText))
      .slice(0, 12)
    if (/^(?=.*\d)[0-9a-f]{6,26}$/.test(searchText))
      found.unshift({ title: searchText, about: "execution", target: href(["executions", searchText]) })
    return found
  }, [workflows, permissions, text])
  const open = (result?: { target: string }) => {
    if (!result) return
    location.hash = result.target
    onClose()
  }
  useEffect(() => {
    if (isAwaited && (isWhole || results[chosen])) open(results[chosen])
  }, [isAwaited, isWhole, results])
  return (
    <Dialog title="Go to" onClose={onClose}>
      <input
        className="big"
        placeholder="A page, a workflow, or the id of an execution"
        aria-label="Go to"
        role="combobox"
        aria-expanded="true"
        aria-controls="goals"
        aria-activedescendant={results[chosen] ? `goal-${chosen}` : undefined}
        value={text}
        onChange={(event) => {
          setText(event.target.value)
          setChosen(0)
          setAwaited(false)
        }}
        onKeyDown={(event) => {
          if (event.key === "ArrowDown") setChosen(Math.min(chosen + 1, results.length - 1))
          else if (event.key === "ArrowUp") setChosen(Math.max(chosen - 1, 0))
          else if (event.key === "Enter") results[chosen] ? open(results[chosen]) : setAwaited(!isWhole)
          else return
          event.preventDefault()
        }}
      />
      <ul id="goals" className="goals" role="listbox" aria-label="Places">
        {results.map((result, index) => (
          <li
            key={result.target}
            id={`goal-${index}`}
            role="option"
            aria-selected={index === chosen}
            onMouseEnter={() => setChosen(index)}
            onClick={() => open(result)}
          >
            <span>{result.title}</span>
            <small>{result.about}</small>
          </li>
        ))}
      </ul>
      <p className="hint">
        <kbd>/</kbd> filter <kbd>j</kbd> <kbd>k</kbd> rows <kbd>x</kbd> mark <kbd>Enter</kbd> open{" "}
        <kbd>g</kbd> + letter: page
      </p>
    </Dialog>
  )
}
