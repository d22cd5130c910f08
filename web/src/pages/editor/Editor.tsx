/** The root component of the editor, where users build a workflow, run it, and save it as a new version. */

import { Save } from "lucide-react"
import { type ReactNode, useCallback, useEffect, useMemo, useState } from "react"
import { RevealScope } from "../../masks/RevealScope"
import { showToast } from "../../components/basics"
import { LanguageVersionContext } from "../../components/fields/Fields"
import { useValidation } from "../../components/useValidation"
import { href, useRoute } from "../../route"
import { usePermission } from "../../session"
import { selectionOf, withSelection } from "./canvas/selection"
import { EdgeForm } from "./canvas/EdgeForm"
import { StepEdges } from "./canvas/StepEdges"
import { NoteForm } from "./canvas/NoteForm"
import { notesOf } from "./canvas/notes"
import { EditorCanvas } from "./canvas/EditorCanvas"
import { MultiSelectionForm } from "./canvas/MultiSelectionForm"
import { Toolbar } from "./canvas/Toolbar"
import { type CanvasActions, useCanvasActions } from "./canvas/useCanvasActions"
import { DraftStatus } from "./drafts/DraftStatus"
import { SaveDialog } from "./drafts/SaveDialog"
import { type EditorOptions, useDraftHistory } from "./drafts/useDraftHistory"
import { definitionOf } from "./editorGraph"
import { type EditorState, EditorContext, useEditor } from "./editorContext"
import { ImportReport } from "./importers/ImportReport"
import { RunDialogs } from "./test-runs/RunDialogs"
import { RunButtons } from "./test-runs/RunButtons"
import { RunStatusBar } from "./test-runs/RunStatusBar"
import { RunContext, useRunController } from "./test-runs/useRunController"
import { StepForm } from "./StepForm"
import { typesForLanguage } from "./steps/catalogue"
import { StepPalette } from "./steps/StepPalette"
import { useCatalogue } from "./steps/useCatalogue"
import { ValidationBar } from "./ValidationBar"
import { WorkflowForm } from "./WorkflowForm"
import "./test-runs/running.css"

const NO_SCHEMAS = {}
const NO_FUNCTIONS: EditorState["functions"] = []

export const Editor = (start: EditorOptions) => (
  <RevealScope>
    <EditorContent {...start} />
  </RevealScope>
)

function EditorContent(start: EditorOptions) {
  const draft = useDraftHistory(start)
  const { editHistory, setGraph, change, undo, redo } = draft
  const { base: workflow, present: graph, warnings } = editHistory
  const [dialog, setDialog] = useState<"save">()
  const mayWrite = usePermission("workflows:write")
  const { known, schema } = useCatalogue(graph.rest)
  const definition = useMemo(() => definitionOf(graph), [graph])
  const checked = useValidation(definition, true)
  const verdict = useMemo(
    () => checked && { ...checked, warnings: [...(warnings ?? []), ...checked.warnings] },
    [checked, warnings],
  )
  const level = graph.rest.language === 2 ? 2 : 1
  const types = useMemo(() => typesForLanguage(known?.step_types ?? [], level), [known, level])

  const choose = useCallback(
    (id: string) => setGraph((before) => withSelection(before, { steps: [id] })),
    [setGraph],
  )
  const schemas = schema?.$defs ?? NO_SCHEMAS
  const { query } = useRoute()
  // A URL can combine `example` with any workflow. Only a real example may run automatically on opening.
  const isExample = query.has("example") && !!start.beginning?.name.startsWith("example ")
  const openedExecution = query.get("execution") ?? undefined
  const running = useRunController(
    `${draft.key} ${openedExecution ?? ""}`,
    definition,
    openedExecution,
    workflow?.id,
  )
  const editing: EditorState = {
    editHistory,
    graph,
    definition,
    level,
    types,
    functions: known?.functions ?? NO_FUNCTIONS,
    schemas,
    verdict,
    source: running.source,
    change,
    settle: draft.settle,
    setGraph,
    choose,
    undo,
    redo,
  }
  const steps = useCanvasActions(editing)
  const errors = verdict?.errors ?? []
  const canRun = !errors.length && graph.steps.length > 0

  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (!(event.ctrlKey || event.metaKey) || event.key.toLowerCase() !== "s") return
      event.preventDefault() // also inside a field, or the browser would offer to save the page
      if (document.querySelector("dialog[open]")) return
      if (canRun && mayWrite) setDialog("save")
      else if (errors.length) showToast(`Not saved: ${errors[0].step} ${errors[0].message}`, { bad: true })
    }
    addEventListener("keydown", onKey)
    return () => removeEventListener("keydown", onKey)
  })

  // The canvas stays outside these contexts. They change on every keystroke, and React then walks their whole
  // subtree.
  const withContexts = (parts: ReactNode) => (
    <EditorContext value={editing}>
      <RunContext value={running}>
        <LanguageVersionContext value={level}>{parts}</LanguageVersionContext>
      </RunContext>
    </EditorContext>
  )
  return (
    <div className="page fixed execution editor">
      {withContexts(
        <header className="top">
          <div>
            <a className="crumb" href={href(["workflows"])}>
              Workflows
            </a>
            <h1>{workflow?.id ?? "New workflow"}</h1>
            <span className="tag">language {level}</span>
            <DraftStatus draftSession={draft.draftSession} />
          </div>
          <div className="actions">
            <Toolbar steps={steps} />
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
          <EditorCanvas editing={editing} steps={steps} look={running.look} />
          {withContexts(
            <>
              <ImportReport steps={steps} />
              <RunStatusBar />
              <ValidationBar />
            </>,
          )}
        </section>
        {withContexts(<SelectionPanel steps={steps} />)}
      </div>
      {withContexts(<RunDialogs />)}
      {dialog === "save" &&
        withContexts(
          <SaveDialog draft={draft} definition={definition} onClose={() => setDialog(undefined)} />,
        )}
    </div>
  )
}

/** The properties panel for the selected steps, note or edge, or for the workflow if nothing is selected. */
function SelectionPanel({ steps }: { steps: CanvasActions }) {
  const { graph } = useEditor()
  const { rename, removeSteps } = steps
  const selection = selectionOf(graph)
  if (selection.steps.length + selection.notes.length > 1)
    return <MultiSelectionForm onRemove={removeSteps} />
  const step = graph.steps.find(({ selected }) => selected)
  if (step)
    return (
      <StepForm
        key={graph.steps.indexOf(step)} // not the step ID, so that a rename does not lose the focus
        node={step.data.node}
        onRename={(id) => rename(step.id, id)}
        onRemove={removeSteps}
        edges={<StepEdges step={step.id} steps={steps} />}
      />
    )
  const note = notesOf(graph.rest).find(({ id }) => id === selection.notes[0])
  if (note) return <NoteForm key={note.id} note={note} onRemove={removeSteps} />
  const edge = graph.edges.find(({ selected }) => selected)
  return edge ? <EdgeForm key={edge.id} edge={edge} steps={steps} /> : <WorkflowForm />
}
