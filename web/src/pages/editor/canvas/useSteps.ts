/** What is done with steps and notes on the canvas: add, remove, rename, paste, tidy up, open a file. */

import { useReactFlow } from "@xyflow/react"
import { useCallback, useEffect, useRef, useState } from "react"
import type { Definition, Problem } from "../../../api"
import { type Box, freePlace, layered, type Point } from "../../../graph/layout"
import { say } from "../../../parts/basics"
import { takeHanded, workflowIn, workflowOf } from "../../../parts/opening"
import { textIn } from "../../../parts/reading"
import type { Fault } from "../../../parts/useValidation"
import { definitionOf, drawingOf, placed } from "../drawing"
import type { Editing } from "../editing"
import { imported, isForeign } from "../importing/foreign"
import { useImport } from "../importing/useImport"
import { beginningOf } from "../steps/catalogue"
import { drawable } from "../story"
import { type Where, withNewStep, withoutChosen } from "./adding"
import { takenOf } from "./boxes"
import { choiceOf, chosen } from "./choosing"
import { focusFirstField } from "./focus"
import { NEW_NOTE, NOTES_MAX, notesOf, withNewNotes } from "./notes"
import { looksLikeWorkflow, newNames, partOf, withPart } from "./pasting"
import { below } from "./Popover"
import { hasSameSteps, renamed, withLabel, withNames } from "./renaming"

export type Steps = ReturnType<typeof useSteps>

const TOO_MANY_NOTES = `A drawing has ${NOTES_MAX} notes at most: remove one, or write into one that is there.`

export function useSteps({ drawing, definition, level, types, change }: Editing) {
  const { screenToFlowPosition } = useReactFlow()
  const canvas = useRef<HTMLDivElement>(null)
  const present = useRef(drawing)
  present.current = drawing
  /** The palette, at a place of the window, and where the step belongs that is taken from it. */
  const [offered, setOffered] = useState<{ where: Where; at: Point }>()
  /** Each click chooses one more: for fingers, which have no Ctrl. */
  const [isGathering, setGathering] = useState(false)
  const [fits, setFits] = useState(0)
  const showAll = () => setFits((before) => before + 1)
  const lastImport = useImport(definition)

  const seen = (): Box => {
    const { left, right, top, bottom } = canvas.current!.getBoundingClientRect()
    const [begin, end] = [
      screenToFlowPosition({ x: left, y: top }),
      screenToFlowPosition({ x: right, y: bottom }),
    ]
    return { ...begin, width: end.x - begin.x, height: end.y - begin.y }
  }
  const middle = (): Point => {
    const { x, y, width, height } = seen()
    return { x: x + width / 2, y: y + height / 2 }
  }
  /** The same function while one types: the palette is not drawn again for each key. */
  const add = useCallback(
    (type: string, where: Where = {}) => {
      const [data, at] = [beginningOf(types, type), middle()]
      setOffered(undefined)
      change("", (before) => withNewStep(before, type, data, where, at))
      focusFirstField()
    },
    [types, change, screenToFlowPosition],
  )
  const offer = (where: Where, at?: Point) => {
    const beside = canvas.current!.querySelector(".react-flow__node.selected")
    setOffered({ where, at: at ?? below(beside ?? canvas.current!.querySelector(".adding")!) })
  }
  const addNote = () => {
    if (notesOf(drawing.rest).length >= NOTES_MAX) return say(TOO_MANY_NOTES, { bad: true })
    const { x, y } = middle()
    change("", (before) => {
      const wanted = { ...NEW_NOTE, x: x - NEW_NOTE.width / 2, y: y - NEW_NOTE.height / 2 }
      const position = freePlace(wanted, takenOf(before))
      const next = withNewNotes(before, [{ id: "note", text: "", position, ...NEW_NOTE }])
      return chosen(next, { notes: next.chosenNotes })
    })
    focusFirstField()
  }
  const removeSteps = () => {
    if (Object.values(choiceOf(present.current)).some((ids) => ids.length)) change("", withoutChosen)
  }
  const rename = async (id: string, to: string): Promise<boolean> => {
    const names = { [id]: to }
    try {
      for (;;) {
        const sent = present.current
        const { definition: next, doubts } = await renamed(definitionOf(sent), names)
        if (!hasSameSteps(present.current, sent)) continue // somebody types on
        change("", (before) => withNames(before, next, names), doubts)
        return true
      }
    } catch (error) {
      const { message, advice } = error as Problem
      say(`${id} keeps its id: ${message} ${advice ?? ""}`, { bad: true })
      return false
    }
  }
  /** Throws what the node has against the new ids. */
  const insert = async (part: Definition, doubts: Fault[]) => {
    if (notesOf(present.current.rest).length + notesOf(part).length > NOTES_MAX)
      throw new Error(TOO_MANY_NOTES)
    for (;;) {
      const names = newNames(present.current, part)
      if (!Object.keys(names).length) break
      const next = await renamed(part, names) // meanwhile somebody may have drawn on
      part = { ...next.definition, nodes: next.definition.nodes!.map((node) => withLabel(node, names)) }
      doubts = [...doubts, ...next.doubts]
    }
    const [isFirst, view] = [!present.current.steps.length, seen()]
    change("", (before) => withPart(before, part, view), doubts)
    if (isFirst) showAll()
    else if (part.nodes!.length && (part.language ?? 1) !== level)
      say(
        `They are written in language ${part.language ?? 1}, and this workflow in ${level}: see what is marked.`,
      )
  }
  const paste = async (text: string) => {
    if (!looksLikeWorkflow(text)) {
      say("There are no steps on the clipboard. Copy some here, or the text of a workflow.")
      return
    }
    try {
      const { definition, doubts } = await workflowOf(text, "the pasted text")
      await insert(definition, doubts)
    } catch (error) {
      say(`Nothing was pasted: ${(error as Error).message}`, { bad: true })
    }
  }
  const duplicate = () => {
    const part = partOf(drawing)
    if (!part.nodes!.length && !part._notes) return
    insert(part, []).catch((error: Error) => say(`Nothing was duplicated: ${error.message}`, { bad: true }))
  }
  const tidy = () => {
    const { nodes, edges } = definitionOf(drawing)
    const positions = layered(nodes!, edges!, level)
    change("", (before) => placed(before, positions))
    showAll()
  }
  /** The main workflow of another engine's file. */
  const carriedOver = async (file: File) => {
    const found = await imported(file)
    lastImport.keep({ ...found, name: file.name })
    return { definition: drawable(Object.values(found.workflows)[0]), doubts: [] }
  }
  const open = async (chosenFile: File) => {
    try {
      const text = textIn(new Uint8Array(await chosenFile.arrayBuffer()))?.text
      const opened = await (text && isForeign(text, chosenFile.name) ? carriedOver : workflowIn)(chosenFile)
      const drawn = drawingOf(opened.definition)
      change("", () => drawn, opened.doubts)
      showAll()
    } catch (error) {
      say(`${chosenFile.name} was not opened: ${(error as Error).message}`, { bad: true })
    }
  }
  useEffect(() => {
    const file = takeHanded()
    if (file) void open(file)
  }, [])
  const withdraw = () => setOffered(undefined)
  return {
    ...{ canvas, fits, offered, offer, withdraw, isGathering, setGathering, lastImport },
    ...{ add, addNote, removeSteps, rename, paste, duplicate, tidy, open, showAll },
  }
}
