import { expect, test } from "vitest"
import { toEditorGraph } from "./editorGraph"
import { createHistory, recordChange, redoChange, UNDO_STEPS_MAX, undoChange } from "./editHistory"

const graphWith = (...ids: string[]) => toEditorGraph({ nodes: ids.map((id) => ({ id })) })

test("what was undone is done again", () => {
  const back = undoChange(recordChange(createHistory(undefined), "", graphWith("a")))
  expect(back.present.steps).toEqual([])
  expect(redoChange(back).present.steps).toHaveLength(1)
})

test("changes under one name are one step back", () => {
  const typed = recordChange(
    recordChange(createHistory(undefined), "step a", graphWith("a")),
    "step a",
    graphWith("a", "b"),
  )
  expect(undoChange(typed).present.steps).toEqual([])
})

test("the way back has its end", () => {
  let history = createHistory(undefined)
  for (let count = 0; count < 150; count++) history = recordChange(history, "", history.present)
  expect(history.past).toHaveLength(UNDO_STEPS_MAX)
})

test("a registered workflow in language version 1 opens with keys in any letter case", () => {
  const { present } = createHistory(undefined, {
    Nodes: [{ ID: "a" }, { Id: "b" }],
    EDGES: [{ Source: "a", Target: "b" }],
  })
  expect(present.steps.map(({ id }) => id)).toEqual(["a", "b"])
  expect(present.edges).toMatchObject([{ source: "a", target: "b" }])
  expect(present.rest).toEqual({})
})
