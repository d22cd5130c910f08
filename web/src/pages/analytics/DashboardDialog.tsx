/** The form of a dashboard, with its panels in their order. */

import { ArrowDown, ArrowUp, Plus, Trash2 } from "lucide-react"
import { useState } from "react"
import { at, type Problem, send } from "../../api"
import { Dialog } from "../../parts/basics"
import { Form } from "../../parts/Form"
import { SelectField, TextField } from "../../parts/SimpleFields"
import { TextArea } from "../../parts/TextArea"
import { FORMS } from "./PanelCard"
import { Replaces } from "./parts"
import { type Dashboard, NAME, type Panel, type SavedQuery } from "./shapes"

const PANELS_MAX = 24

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

let drafts = 0
const draftOf = (panel?: Panel): Draft => ({
  key: ++drafts,
  ...(panel ?? { title: "", query: null, sql: null, show: "table" }),
})

/** The node counts panels from 0. */
const numbered = (text: string) => text.replace(/^panels\[(\d+)\][\w.]*/, (_, place) => `Panel ${+place + 1}`)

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
    await send("PUT", at("analytics", "dashboards", name), { title, panels: body }).catch(
      (problem: Problem) => {
        problem.message = numbered(problem.message)
        for (const place of problem.places) place.path = numbered(place.path)
        throw problem
      },
    )
    onSaved(name)
    return "Saved"
  }
  const move = (from: number, to: number) =>
    to >= 0 && to < panels.length && setPanels(panels.with(from, panels[to]).with(to, panels[from]))
  return (
    <Dialog wide title={known ? `Dashboard ${known.name}` : "New dashboard"} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <div className="side-by-side">
          {!known && <TextField label="Name" required {...NAME} value={name} onText={setName} />}
          <TextField label="Title" maxLength={200} placeholder={name} value={title} onText={setTitle} />
        </div>
        {!known && taken.includes(name) && <Replaces what="dashboard" />}
        {panels.map((panel, place) => {
          const change = (changes: Partial<Panel>) => setPanels(panels.with(place, { ...panel, ...changes }))
          const called = `panel ${place + 1}`
          return (
            <fieldset key={panel.key} className="panel-form">
              <legend>Panel {place + 1}</legend>
              <div className="side-by-side">
                <TextField
                  label="Heading"
                  required
                  maxLength={200}
                  value={panel.title}
                  onText={(title) => change({ title })}
                />
                <SelectField
                  label="Rows of"
                  value={panel.query ?? ""}
                  onText={(query) => change({ query })}
                  options={[
                    ["", "its own SQL"],
                    ...queries.map(({ name }): [string, string] => [name, name]),
                  ]}
                />
                <SelectField
                  label="Shown as"
                  value={panel.show}
                  onText={(show) => change({ show: show as Panel["show"] })}
                  options={Object.keys(FORMS).map((form) => [form, form])}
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
                <small>It takes {FORMS[panel.show]}.</small>
                <Tool label={`Move ${called} up`} onClick={() => move(place, place - 1)} isOff={!place}>
                  <ArrowUp size={14} />
                </Tool>
                <Tool
                  label={`Move ${called} down`}
                  onClick={() => move(place, place + 1)}
                  isOff={place === panels.length - 1}
                >
                  <ArrowDown size={14} />
                </Tool>
                <Tool label={`Remove ${called}`} onClick={() => setPanels(panels.toSpliced(place, 1))}>
                  <Trash2 size={14} />
                </Tool>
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
            <Plus size={14} aria-hidden="true" /> Add a panel
          </button>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}

/** One that is off keeps the focus, which a disabled one would lose. */
const Tool = (props: { label: string; onClick: () => void; isOff?: boolean; children: React.ReactNode }) => (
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
