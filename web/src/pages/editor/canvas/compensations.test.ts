import { expect, test } from "vitest"
import type { Definition } from "../../../api"
import { positionsOf } from "../../../graph/layout"
import { definitionOf, toEditorGraph } from "../editorGraph"
import { extractFragment, withFragment } from "./fragments"
import { withoutSelection } from "./graphEdits"
import { withSelection } from "./selection"

const POLICY = { undo: "refund", undo_if_in_doubt: true }
const SAGA: Definition = {
  language: 2,
  nodes: [{ id: "charge", policy: POLICY }, { id: "ship" }, { id: "refund" }, { id: "close" }],
  edges: [{ source: "charge", target: "ship" }],
  policy: { finally: "close" },
}
const select = (...steps: string[]) => withSelection(toEditorGraph(SAGA), { steps })
const policies = ({ nodes, policy }: Definition) => [nodes![0].policy, policy]

test("a compensation is an edge in the editor, and a policy in the definition", () => {
  expect(toEditorGraph(SAGA).edges).toHaveLength(2)
  expect(definitionOf(toEditorGraph(SAGA))).toMatchObject(SAGA)
})

test("deleting a handler removes the references to it", () => {
  expect(policies(definitionOf(withoutSelection(select("refund", "close"))))).toEqual([undefined, undefined])
})

test("a copy refers only to the handlers that it contains", () => {
  expect(policies(extractFragment(select("charge")))).toEqual([undefined, undefined])
  const fragment = extractFragment(select("charge", "refund", "close"))
  const pasted = withFragment(toEditorGraph({}), fragment, { x: 0, y: 0, width: 900, height: 900 })
  expect(policies(definitionOf(pasted))).toEqual([POLICY, SAGA.policy])
})

test("handlers are laid out below their step in a graph that wraps into rows", () => {
  const ids = Array.from({ length: 12 }, (_, at) => `s${at}`)
  const positions = positionsOf({
    language: 2,
    nodes: ids.flatMap((id) => [{ id, policy: { undo: `undo ${id}` } }, { id: `undo ${id}` }]),
    edges: ids.slice(1).map((target, at) => ({ source: ids[at], target })),
  })
  expect(new Set(ids.map((id) => positions.get(id)!.y)).size).toBeGreaterThan(1)
  for (const id of ids) {
    const { x, y } = positions.get(id)!
    expect(positions.get(`undo ${id}`)).toEqual({ x: x + 60, y: y + 104 })
  }
})
