/** What is done with steps on the canvas: add, remove, rename, paste, open a file. */

import { useReactFlow } from "@xyflow/react"
import { useEffect, useRef } from "react"
import type { Problem } from "../../../api"
import { FIT } from "../../../graph/fitting"
import { say } from "../../../parts/basics"
import { takeHanded, workflowIn, workflowOf } from "../../../parts/opening"
import { BEGINNINGS, definitionOf, drawingOf, drawnEdge, drawnStep, freeId, idsOf } from "../drawing"
import type { Editing } from "../editing"
import { looksLikeWorkflow, newNames, withPart } from "./pasting"
import { hasSameSteps, renamed, withNames } from "./renaming"

export type Steps = ReturnType<typeof useSteps>

export function useSteps({ drawing, level, change }: Editing) {
  const { screenToFlowPosition, fitView } = useReactFlow()
  const canvas = useRef<HTMLDivElement>(null)
  const add = (type: string, position?: { x: number; y: number }) => {
    const box = canvas.current!.getBoundingClientRect()
    const middle = () =>
      screenToFlowPosition({ x: box.x + box.width / 2 - 98, y: box.y + box.height / 2 - 26 })
    change("", (before) => {
      const after = position ? undefined : before.steps.find(({ selected }) => selected)
      const place = {
        ...(position ?? (after ? { x: after.position.x + 252, y: after.position.y } : middle())),
      }
      while (
        before.steps.some(
          (step) => Math.abs(step.position.x - place.x) < 60 && Math.abs(step.position.y - place.y) < 40,
        )
      )
        place.y += 74
      const node = { id: freeId(idsOf(before), type), type, data: BEGINNINGS[type] ?? {} }
      const edges = after
        ? [
            ...before.edges,
            drawnEdge({ source: after.id, target: node.id, sourceHandle: after.data.ports[0] }),
          ]
        : before.edges
      return {
        ...before,
        steps: [
          ...before.steps.map((step) => ({ ...step, selected: false })),
          { ...drawnStep(node, place, []), selected: true },
        ],
        edges,
      }
    })
  }
  const removeSteps = () =>
    change("", (before) => {
      const steps = before.steps.filter(({ selected }) => !selected)
      const left = new Set(steps.map(({ id }) => id))
      const edges = before.edges.filter(({ source, target }) => left.has(source) && left.has(target))
      return { ...before, steps, edges }
    })
  const present = useRef(drawing)
  present.current = drawing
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
  const paste = async (text: string) => {
    if (!looksLikeWorkflow(text)) {
      say("There are no steps on the clipboard. Copy some here, or the text of a workflow.")
      return
    }
    try {
      const opened = await workflowOf(text, "the pasted text")
      for (let part = opened.definition, doubts = opened.doubts; ;) {
        const names = newNames(present.current, part)
        if (!Object.keys(names).length) {
          const isFirst = !present.current.steps.length
          change("", (before) => withPart(before, part, seen()), doubts)
          if (isFirst) setTimeout(() => void fitView(FIT), 50)
          else if ((part.language ?? 1) !== level)
            say(
              `They are written in language ${part.language ?? 1}, and this workflow in ${level}: see what is marked.`,
            )
          return
        }
        const next = await renamed(part, names) // meanwhile somebody may have drawn on
        part = next.definition
        doubts = [...doubts, ...next.doubts]
      }
    } catch (error) {
      say(`Nothing was pasted: ${(error as Error).message}`, { bad: true })
    }
  }
  const seen = () => {
    const { left, right, top, bottom } = canvas.current!.getBoundingClientRect()
    const [begin, end] = [
      screenToFlowPosition({ x: left, y: top }),
      screenToFlowPosition({ x: right, y: bottom }),
    ]
    return { ...begin, width: end.x - begin.x, height: end.y - begin.y }
  }
  const open = async (chosenFile: File) => {
    try {
      const opened = await workflowIn(chosenFile)
      const drawn = drawingOf(opened.definition)
      change("", () => drawn, opened.doubts)
      setTimeout(() => void fitView(FIT), 50)
    } catch (error) {
      say(`${chosenFile.name} was not opened: ${(error as Error).message}`, { bad: true })
    }
  }
  useEffect(() => {
    const file = takeHanded()
    if (file) void open(file)
  }, [])
  return { canvas, add, removeSteps, rename, paste, open }
}
