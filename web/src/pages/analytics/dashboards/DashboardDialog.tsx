/** The dialog that creates or edits a dashboard and orders its panels. */

import { ArrowDown, ArrowUp, Plus, Trash2 } from "lucide-react"
import { useState } from "react"
import { apiPath, type Problem, send } from "../../../api"
import { Dialog } from "../../../components/basics"
import { Form } from "../../../components/Form"
import { SelectField, TextField } from "../../../components/fields/SimpleFields"
import { TextArea } from "../../../components/fields/TextArea"
import { PANEL_REQUIREMENTS } from "./PanelCard"
import { OverwriteWarning } from "../components"
import { type Dashboard, NAME_VALIDATION, type Panel, type SavedQuery } from "../types"

const PANELS_MAX = 24
const CHART_TYPES: [Panel["show"], string][] = [
  ["table", "Table"],
  ["bars", "Bar chart"],
  ["lines", "Line chart"],
  ["number", "Number"],
]

interface Draft extends Panel {
  key: number
}

interface DashboardDialogProps {
  known: Dashboard | undefined
  taken: string[]
  queries: SavedQuery[]
  onSaved: (name: string) => void
  onClose: () => void
}

let lastDraftKey = 0
const draftOf = (panel?: Panel): Draft => ({
  key: ++lastDraftKey,
  ...(panel ?? { title: "", query: null, sql: null, show: "table" }),
})

/** Replace a 0-based error path such as `panels[0].sql` with a label such as "Panel 1". */
const formatPanelPath = (text: string) =>
  text.replace(/^panels\[(\d+)\][\w.]*/, (_, place) => `Panel ${+place + 1}`)

export function DashboardDialog({ known, taken, queries, onSaved, onClose }: DashboardDialogProps) {
  const [name, setName] = useState(known?.name ?? "")
  const [title, setTitle] = useState(known?.title ?? "")
  const [panels, setPanels] = useState(() => known?.panels.map(draftOf) ?? [draftOf()])
  const work = async () => {
    const body = panels.map(({ title, query, sql, show }) => ({
      title,
      show,
      ...(query ? { query } : { sql }),
    }))
    await send("PUT", apiPath("analytics", "dashboards", name), { title, panels: body }).catch(
      (problem: Problem) => {
        problem.message = formatPanelPath(problem.message)
        for (const place of problem.places) place.path = formatPanelPath(place.path)
        throw problem
      },
    )
    onSaved(name)
    return "Saved"
  }
  const move = (from: number, to: number) =>
    to >= 0 && to < panels.length && setPanels(panels.with(from, panels[to]).with(to, panels[from]))
  return (
    <Dialog wide title={known ? `Edit dashboard ${known.name}` : "Create dashboard"} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <div className="side-by-side">
          {!known && <TextField label="Name" required {...NAME_VALIDATION} value={name} onText={setName} />}
          <TextField label="Title" maxLength={200} placeholder={name} value={title} onText={setTitle} />
        </div>
        {!known && taken.includes(name) && <OverwriteWarning what="A dashboard" />}
        {panels.map((panel, place) => {
          const change = (changes: Partial<Panel>) => setPanels(panels.with(place, { ...panel, ...changes }))
          const panelLabel = `panel ${place + 1}`
          return (
            <fieldset key={panel.key} className="panel-form">
              <legend>Panel {place + 1}</legend>
              <div className="side-by-side">
                <TextField
                  label="Panel title"
                  required
                  maxLength={200}
                  value={panel.title}
                  onText={(title) => change({ title })}
                />
                <SelectField
                  label="Query"
                  value={panel.query ?? ""}
                  onText={(query) => change({ query })}
                  options={[["", "Custom SQL"], ...queries.map(({ name }): [string, string] => [name, name])]}
                />
                <SelectField
                  label="Chart type"
                  value={panel.show}
                  onText={(show) => change({ show: show as Panel["show"] })}
                  options={CHART_TYPES}
                />
              </div>
              {!panel.query && (
                <TextArea
                  label="SQL"
                  isCode
                  required
                  rows={2}
                  text={panel.sql ?? ""}
                  onText={(sql) => change({ sql })}
                />
              )}
              <div className="line">
                <small>The query must return {PANEL_REQUIREMENTS[panel.show]}.</small>
                <IconButton
                  label={`Move ${panelLabel} up`}
                  onClick={() => move(place, place - 1)}
                  isOff={!place}
                >
                  <ArrowUp size={14} />
                </IconButton>
                <IconButton
                  label={`Move ${panelLabel} down`}
                  onClick={() => move(place, place + 1)}
                  isOff={place === panels.length - 1}
                >
                  <ArrowDown size={14} />
                </IconButton>
                <IconButton
                  label={`Remove ${panelLabel}`}
                  onClick={() => setPanels(panels.toSpliced(place, 1))}
                >
                  <Trash2 size={14} />
                </IconButton>
              </div>
            </fieldset>
          )
        })}
        <footer>
          <button
            type="button"
            disabled={panels.length >= PANELS_MAX}
            onClick={() => setPanels([...panels, draftOf()])}
          >
            <Plus size={14} aria-hidden="true" /> Add panel
          </button>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}

/** An icon button. It uses `aria-disabled`, because a `disabled` button would lose the keyboard focus. */
const IconButton = (props: {
  label: string
  onClick: () => void
  isOff?: boolean
  children: React.ReactNode
}) => (
  <button
    type="button"
    className="icon quiet"
    aria-label={props.label}
    title={props.label}
    aria-disabled={props.isOff}
    onClick={props.onClick}
  >
    {props.children}
  </button>
)
