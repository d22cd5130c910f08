import { expect, test } from "vitest"
import { drawingOf } from "./drawing"
import { begun, changed, redone, STEPS_BACK_MAX, undone } from "./story"

const drawn = (...ids: string[]) => drawingOf({ nodes: ids.map((id) => ({ id })) })

test("what was undone is done again", () => {
  const back = undone(changed(begun(undefined), "", drawn("a")))
  expect(back.present.steps).toEqual([])
  expect(redone(back).present.steps).toHaveLength(1)
})

test("changes under one name are one step back", () => {
  const typed = changed(changed(begun(undefined), "step a", drawn("a")), "step a", drawn("a", "b"))
  expect(undone(typed).present.steps).toEqual([])
})

test("the way back has its end", () => {
  let story = begun(undefined)
  for (let count = 0; count < 150; count++) story = changed(story, "", story.present)
  expect(story.past).toHaveLength(STEPS_BACK_MAX)
})

test("a registered workflow of level 1 is drawn whatever the case of its keys", () => {
  const { present } = begun(undefined, {
    Nodes: [{ ID: "a" }, { Id: "b" }],
    EDGES: [{ Source: "a", Target: "b" }],
  })
  expect(present.steps.map(({ id }) => id)).toEqual(["a", "b"])
  expect(present.edges).toMatchObject([{ source: "a", target: "b" }])
  expect(present.rest).toEqual({})
})
