/** The actions on steps and notes: add, remove, rename, paste, auto-layout, and open a file. */

import { useReactFlow } from "@xyflow/react"
import { useCallback, useEffect, useRef, useState } from "react"
import type { Definition, Problem } from "../../../api"
import { allEdgesOf, finallyOf } from "../../../graph/handlers"
import { type Box, findFreePosition, autoLayout, type Point } from "../../../graph/layout"
import { showToast } from "../../../components/basics"
import { takePendingFile, readWorkflowText, parseWorkflowText } from "../../../components/workflowFiles"
import type { ValidationIssue } from "../../../components/useValidation"
import { definitionOf, toEditorGraph, withPositions } from "../editorGraph"
import type { EditorState } from "../editorContext"
import { importFile, isForeign } from "../importers/foreignFormats"
import { withPlaceholderMessages } from "../importers/placeholders"
import type { DraftSession } from "../drafts/draftSession"
import { useImport } from "../importers/useImport"
import { initialDataOf } from "../steps/catalogue"
import { normalizeForCanvas } from "../editHistory"
import { edgesWithoutPort } from "../namedPorts"
import { type InsertionPoint, withNewStep, withoutSelection } from "./graphEdits"
import { occupiedBoxes } from "./boxes"
import { selectionOf, withSelection } from "./selection"
import { focusFirstField } from "./focus"
import { DEFAULT_NOTE_SIZE, NOTES_MAX, notesOf, withNewNotes } from "./notes"
import { looksLikeWorkflow, resolveIdConflicts, extractFragment, withFragment } from "./fragments"
import { pointBelow } from "./Popover"
import { hasSameSteps, renameSteps, withRenamedLabel, withRenamedSteps } from "./stepRenames"

export type CanvasActions = ReturnType<typeof useCanvasActions>

const TOO_MANY_NOTES = `A workflow can have at most ${NOTES_MAX} notes. Delete a note or edit an existing one.`

export function useCanvasActions(
  { graph, definition, level, types, change }: EditorState,
  session: DraftSession,
) {
  const { screenToFlowPosition } = useReactFlow()
  const canvas = useRef<HTMLDivElement>(null)
  const present = useRef(graph)
  present.current = graph
  /** The open palette popover: its window position, and where the picked step will be inserted. */
  const [offered, setOffered] = useState<{ where: InsertionPoint; at: Point }>()
  /** Multi-select mode for touch screens, which have no Ctrl key. Each tap toggles one item. */
  const [isGathering, setGathering] = useState(false)
  const [fits, setFits] = useState(0)
  const showAll = () => setFits((before) => before + 1)
  const lastImport = useImport(definition, session)

  const visibleArea = (): Box => {
    const { left, right, top, bottom } = canvas.current!.getBoundingClientRect()
    const [start, end] = [
      screenToFlowPosition({ x: left, y: top }),
      screenToFlowPosition({ x: right, y: bottom }),
    ]
    return { ...start, width: end.x - start.x, height: end.y - start.y }
  }
  const middle = (): Point => {
    const { x, y, width, height } = visibleArea()
    return { x: x + width / 2, y: y + height / 2 }
  }
  /** Memoized, so that the palette does not render again on every keystroke. */
  const add = useCallback(
    (type: string, where: InsertionPoint = {}) => {
      const [data, at] = [initialDataOf(types, type), middle()]
      setOffered(undefined)
      change("", (before) => withNewStep(before, type, data, where, at))
      focusFirstField()
    },
    [types, change, screenToFlowPosition],
  )
  const offer = (where: InsertionPoint, at?: Point) => {
    const selectedNode = canvas.current!.querySelector(".react-flow__node.selected")
    setOffered({ where, at: at ?? pointBelow(selectedNode ?? canvas.current!.querySelector(".adding")!) })
  }
  const addNote = () => {
    if (notesOf(graph.rest).length >= NOTES_MAX) return showToast(TOO_MANY_NOTES, { bad: true })
    const { x, y } = middle()
    change("", (before) => {
      const preferred = {
        ...DEFAULT_NOTE_SIZE,
        x: x - DEFAULT_NOTE_SIZE.width / 2,
        y: y - DEFAULT_NOTE_SIZE.height / 2,
      }
      const position = findFreePosition(preferred, occupiedBoxes(before))
      const next = withNewNotes(before, [{ id: "note", text: "", position, ...DEFAULT_NOTE_SIZE }])
      return withSelection(next, { notes: next.selectedNotes })
    })
    focusFirstField()
  }
  const removeSteps = () => {
    if (Object.values(selectionOf(present.current)).some((ids) => ids.length)) change("", withoutSelection)
  }
  const rename = async (id: string, to: string): Promise<boolean> => {
    const names = { [id]: to }
    try {
      for (;;) {
        const sent = present.current
        const { definition: next, warnings } = await renameSteps(definitionOf(sent), names)
        if (!hasSameSteps(present.current, sent)) continue // edited during the request, so retry
        change("", (before) => withRenamedSteps(before, next, names), warnings)
        return true
      }
    } catch (error) {
      const { message, advice } = error as Problem
      showToast(`Could not rename ${id}: ${message} ${advice ?? ""}`, { bad: true })
      return false
    }
  }
  /** Insert a fragment, renaming the steps whose IDs are in use. Throws if the server rejects the new IDs. */
  const insert = async (fragment: Definition, warnings: ValidationIssue[]) => {
    if (notesOf(present.current.rest).length + notesOf(fragment).length > NOTES_MAX)
      throw new Error(TOO_MANY_NOTES)
    for (;;) {
      const names = resolveIdConflicts(present.current, fragment)
      if (!Object.keys(names).length) break
      const next = await renameSteps(fragment, names) // the user may add steps meanwhile, so check again
      fragment = {
        ...next.definition,
        nodes: next.definition.nodes!.map((node) => withRenamedLabel(node, names)),
      }
      warnings = [...warnings, ...next.warnings]
    }
    const [isFirst, view] = [!present.current.steps.length, visibleArea()]
    change("", (before) => withFragment(before, fragment, view), warnings)
    if (isFirst) showAll()
    else if (fragment.nodes!.length && (fragment.language ?? 1) !== level)
      showToast(
        `The pasted steps use language version ${fragment.language ?? 1}, but this workflow uses version ${level}. Check them for validation errors.`,
      )
    else if (edgesWithoutPort(toEditorGraph(fragment)).length)
      showToast("Some pasted edges named no port, so they now use their step's first port. Check them.")
  }
  const paste = async (text: string) => {
    if (!looksLikeWorkflow(text)) {
      showToast("The clipboard contains no steps. Copy steps or a workflow definition first.")
      return
    }
    try {
      const { definition, warnings } = await parseWorkflowText(text)
      await insert(definition, warnings)
    } catch (error) {
      showToast(`Could not paste: ${(error as Error).message}`, { bad: true })
    }
  }
  const duplicate = () => {
    const fragment = extractFragment(graph)
    if (!fragment.nodes!.length && !fragment._notes) return
    insert(fragment, []).catch((error: Error) =>
      showToast(`Could not duplicate: ${error.message}`, { bad: true }),
    )
  }
  const tidy = () => {
    const current = definitionOf(graph)
    const positions = autoLayout(current.nodes!, allEdgesOf(current), level, finallyOf(current))
    change("", (before) => withPositions(before, positions))
    showAll()
  }
  /** Convert a file from another engine, and return its main workflow. */
  const convertFile = async (name: string, text: string) => {
    const found = await importFile(name, text)
    const definition = normalizeForCanvas(Object.values(found.workflows)[0])
    lastImport.setImport({ ...found, name, constructs: withPlaceholderMessages(found) })
    return { definition, warnings: [] }
  }
  const open = async (chosenFile: File) => {
    try {
      const [{ name }, text] = [chosenFile, await readWorkflowText(chosenFile)]
      const opened = await (isForeign(text, name) ? convertFile(name, text) : parseWorkflowText(text))
      const openedGraph = toEditorGraph(opened.definition)
      change("", () => openedGraph, opened.warnings)
      showAll()
    } catch (error) {
      const problem = error as Problem
      showToast(`Could not open ${chosenFile.name}: ${problem.message}`, { bad: true, problem })
    }
  }
  useEffect(() => {
    const file = takePendingFile()
    if (file) void open(file)
  }, [])
  const withdraw = () => setOffered(undefined)
  return {
    ...{ canvas, fits, offered, offer, withdraw, isGathering, setGathering, lastImport },
    ...{ add, addNote, removeSteps, rename, paste, duplicate, tidy, open, showAll },
  }
}
