/** The input pane of the step view: the data that the step can read, as a tree and a table. */

import { useCallback, useId, useMemo, useState } from "react"
import { count } from "../../../format"
import { usePermission } from "../../../session"
import { useEditor } from "../editorContext"
import { isInLoop } from "../test-runs/outcomes"
import { useRun } from "../test-runs/useRunController"
import { findRows } from "./lists"
import { type Path, pathText } from "./paths"
import { placeholderType } from "./resultPlaceholders"
import { renderInlineCode } from "../../../components/inlineCode"
import { FormatSwitch, RowTable } from "./RowTable"
import { dragPropsFor, rootsOf, StepInputTree } from "./StepInputTree"
import { type StepScope, useStepValues } from "./stepValues"

const NAMED_MAX = 4

/** Return the rows in the step's input, or else those in the workflow's inputs. */
function rowsIn({ names }: StepScope) {
  for (const root of "loop" in names ? ["input"] : ["input", "inputs"]) {
    const rows = findRows(names[root])
    if (rows && !placeholderType(rows.items)) return { ...rows, path: [root, ...rows.path] }
  }
}

export function StepInput() {
  const { definition } = useEditor()
  const { step, look, refusal, hands, known } = useStepValues()!
  const { level } = known
  const [isJson, setJson] = useState(false)
  const roots = useMemo(() => (look ? rootsOf(look, level) : []), [look, level])
  const rows = useMemo(() => look && rowsIn(look), [look])
  const table = isJson ? undefined : rows
  const cellProps = useCallback(
    (path: Path) => ({ ...dragPropsFor(path, pathText(path, level)), onClick: () => hands.field?.put(path) }),
    [level, hands],
  )
  return (
    <section className="step-input" aria-label="Input">
      <header>
        <h3>Input</h3>
        {isInLoop(definition, step) && <LoopItemField />}
        {rows && <FormatSwitch label="Input format" isJson={isJson} onChange={setJson} />}
      </header>
      {!!look?.missing.length && <MissingData steps={look.missing} />}
      {table && <RowTable rows={table} label="Input rows" isTruncated={look?.cut} cellProps={cellProps} />}
      {roots.length > 0 && <StepInputTree {...{ roots, hands, level }} collapsed={table?.path} />}
      {look && !roots.length && !look.missing.length && (
        <p className="hint">No input data. Connect an earlier step, or run the workflow with inputs.</p>
      )}
      {!look && !refusal && <p className="hint">Loading…</p>}
      {look?.cut && <small>Long values are truncated.</small>}
      {refusal && <small>Could not load the input data: {renderInlineCode(refusal)}</small>}
    </section>
  )
}

/** Names the earlier steps that have no output yet, and offers to run them. `steps` is ordered nearest first. */
function MissingData({ steps }: { steps: string[] }) {
  const { graph, definition } = useEditor()
  const { start, isStarting } = useRun()
  const mayRun = usePermission("workflows:write")
  const { step: current } = useStepValues()!
  // An enclosing loop is not run, because that would also run this step.
  const loops = graph.edges.filter(({ sourceHandle }) => sourceHandle === "item" || sourceHandle === "body")
  const isLoop = (id: string) => loops.some(({ source }) => source === id)
  const nearest = steps.find((id) => !isLoop(id) || !isInLoop(definition, current))
  const others = steps.length > NAMED_MAX ? ` and ${count(steps.length - NAMED_MAX)} more` : ""
  return (
    <p className="note other">
      <span>
        No data yet from {steps.slice(0, NAMED_MAX).join(", ")}
        {others}.
      </span>
      {mayRun && nearest !== undefined && (
        <button aria-busy={isStarting} onClick={() => void start({ kind: "up to", step: nearest })}>
          Run earlier steps
        </button>
      )}
    </p>
  )
}

/** Selects the item of the enclosing loop whose values are shown. */
function LoopItemField() {
  const { item, setItem } = useRun()
  const id = useId()
  return (
    <span className="line">
      <label htmlFor={id}>Loop item</label>
      <input
        id={id}
        type="number"
        min={0}
        value={item}
        onChange={({ target }) => setItem(Math.max(0, Math.trunc(Number(target.value)) || 0))}
      />
    </span>
  )
}
