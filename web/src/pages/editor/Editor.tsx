/** The editor, put together: draw a workflow, run it, save it as a new version. */

import { Save } from "lucide-react"
import { type ReactNode, useCallback, useEffect, useMemo, useState } from "react"
import { Showing } from "../../masks/Showing"
import { say } from "../../parts/basics"
import { Level } from "../../parts/Fields"
import { useValidation } from "../../parts/useValidation"
import { href, useRoute } from "../../route"
import { useMay } from "../../session"
import { choiceOf, chosen } from "./canvas/choosing"
import { EdgeForm } from "./canvas/EdgeForm"
import { LeadsTo } from "./canvas/LeadsTo"
import { NoteForm } from "./canvas/NoteForm"
import { notesOf } from "./canvas/notes"
import { Stage } from "./canvas/Stage"
import { StepsForm } from "./canvas/StepsForm"
import { Tools } from "./canvas/Tools"
import { type Steps, useSteps } from "./canvas/useSteps"
import { DraftNote } from "./drafts/DraftNote"
import { SaveDialog } from "./drafts/SaveDialog"
import { type Opened, useStory } from "./drafts/useStory"
import { definitionOf } from "./drawing"
import { type Editing, EditingContext, useEditing } from "./editing"
import { Report } from "./importing/Report"
import { Asked } from "./running/Asked"
import { RunButtons } from "./running/RunButtons"
import { RunLine } from "./running/RunLine"
import { RunningContext, useRunning } from "./running/useRunning"
import { StepForm } from "./StepForm"
import { typesAt } from "./steps/catalogue"
import { StepPalette } from "./steps/StepPalette"
import { useCatalogue } from "./steps/useCatalogue"
import { VerdictLine } from "./VerdictLine"
import { WorkflowForm } from "./WorkflowForm"
import "./running/running.css"

const NO_SCHEMAS = {}
const NO_FUNCTIONS: Editing["functions"] = []

export const Editor = (start: Opened) => (
  <Showing>
    <Drawn {...start} />
  </Showing>
)

function Drawn(start: Opened) {
  const draft = useStory(start)
  const { story, setDrawing, change, undo, redo } = draft
  const { base: workflow, present: drawing, doubts } = story
  const [dialog, setDialog] = useState<"save">()
  const mayWrite = useMay("workflows:write")
  const { known, schema } = useCatalogue(drawing.rest)
  const definition = useMemo(() => definitionOf(drawing), [drawing])
  const checked = useValidation(definition, true)
  const verdict = useMemo(
    () => checked && { ...checked, warnings: [...(doubts ?? []), ...checked.warnings] },
    [checked, doubts],
  )
  const level = drawing.rest.language === 2 ? 2 : 1
  const types = useMemo(() => typesAt(known?.step_types ?? [], level), [known, level])

  const choose = useCallback(
    (id: string) => setDrawing((before) => chosen(before, { steps: [id] })),
    [setDrawing],
  )
  const schemas = schema?.$defs ?? NO_SCHEMAS
  const { query } = useRoute()
  // An address may name any workflow beside `example`: only what is one runs by being opened.
  const isExample = query.has("example") && !!start.beginning?.name.startsWith("example ")
  const opened = query.get("execution") ?? undefined
  const running = useRunning(`${draft.key} ${opened ?? ""}`, definition, opened, workflow?.id)
  const editing: Editing = {
    story,
    drawing,
    definition,
    level,
    types,
    functions: known?.functions ?? NO_FUNCTIONS,
    schemas,
    verdict,
    source: running.source,
    change,
    settle: draft.settle,
    setDrawing,
    choose,
    undo,
    redo,
  }
  const steps = useSteps(editing)
  const faults = verdict?.faults ?? []
  const canRun = !faults.length && drawing.steps.length > 0

  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (!(event.ctrlKey || event.metaKey) || event.key.toLowerCase() !== "s") return
      event.preventDefault() // in a field, too: the browser would save its page
      if (document.querySelector("dialog[open]")) return
      if (canRun && mayWrite) setDialog("save")
      else if (faults.length) say(`Not saved: ${faults[0].step} ${faults[0].message}`, { bad: true })
    }
    addEventListener("keydown", onKey)
    return () => removeEventListener("keydown", onKey)
  })

  // The canvas stands outside: for a context that changes with each key, React looks through all that is inside it.
  const knowing = (parts: ReactNode) => (
    <EditingContext value={editing}>
      <RunningContext value={running}>
        <Level value={level}>{parts}</Level>
      </RunningContext>
    </EditingContext>
  )
  return (
    <div className="page fixed execution editor">
      {knowing(
        <header className="top">
          <div>
            <a className="crumb" href={href(["workflows"])}>
              Workflows
            </a>
            <h1>{workflow?.id ?? "New workflow"}</h1>
            <span className="tag">language {level}</span>
            <DraftNote keeper={draft.keeper} />
          </div>
          <div className="actions">
            <Tools steps={steps} />
            {mayWrite ? (
              <>
                <RunButtons atOnce={isExample} />
                <button className="primary" onClick={() => setDialog("save")} disabled={!canRun}>
                  <Save size={14} aria-hidden="true" /> Save…
                </button>
              </>
            ) : (
              <em>to be saved by an author</em>
            )}
          </div>
        </header>,
      )}
      <div className="split">
        <StepPalette types={types} onAdd={steps.add} />
        <section className="stage" aria-label="Canvas">
          <Stage editing={editing} steps={steps} look={running.look} />
          {knowing(
            <>
              <Report steps={steps} />
              <RunLine />
              <VerdictLine />
            </>,
          )}
        </section>
        {knowing(<Chosen steps={steps} />)}
      </div>
      {knowing(<Asked />)}
      {dialog === "save" &&
        knowing(<SaveDialog draft={draft} definition={definition} onClose={() => setDialog(undefined)} />)}
    </div>
  )
}

/** The panel of what is chosen: steps, a note, an edge, or the workflow itself. */
function Chosen({ steps }: { steps: Steps }) {
  const { drawing } = useEditing()
  const { rename, removeSteps } = steps
  const choice = choiceOf(drawing)
  if (choice.steps.length + choice.notes.length > 1) return <StepsForm onRemove={removeSteps} />
  const step = drawing.steps.find(({ selected }) => selected)
  if (step)
    return (
      <StepForm
        key={drawing.steps.indexOf(step)} // not its id: who gives it another one goes on in the next field
        node={step.data.node}
        onRename={(id) => rename(step.id, id)}
        onRemove={removeSteps}
        edges={<LeadsTo step={step.id} steps={steps} />}
      />
    )
  const note = notesOf(drawing.rest).find(({ id }) => id === choice.notes[0])
  if (note) return <NoteForm key={note.id} note={note} onRemove={removeSteps} />
  const edge = drawing.edges.find(({ selected }) => selected)
  return edge ? <EdgeForm key={edge.id} edge={edge} steps={steps} /> : <WorkflowForm />
}
