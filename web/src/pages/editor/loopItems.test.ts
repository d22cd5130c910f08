import { expect, test } from "vitest"
import type { Json, WorkflowNode } from "../../api"
import { insertIntoEdge, withEdge, withNewStep } from "./canvas/graphEdits"
import { type EditorGraph, toEditorGraph } from "./editorGraph"
import { itemsTemplateFor, withLoopItems } from "./loopItems"

test.each<[Json, string | undefined]>([
  [{ rows: [], columns: ["id"] }, "{{ input.rows }}"],
  [{ tags: ["a"], body: { "all users": [{ id: 1 }] } }, '{{ input.body["all users"] }}'],
  [{ ids: [1, 2] }, "{{ input.ids }}"],
  [{ open: [{ id: 1 }], closed: [{ id: 2 }] }, undefined],
  [[{ id: 1 }], undefined],
  [{ passed: [], failed: [{ id: 1 }] }, undefined],
  ["text", undefined],
])("the items for the input %j are %s", (input, template) => expect(itemsTemplateFor(input)).toBe(template))

const graphOf = (edges: [string, string][], data: WorkflowNode["data"] = {}, language = 2) =>
  toEditorGraph({
    language,
    nodes: [
      { id: "query", type: "query" },
      { id: "other", type: "query" },
      { id: "loop", type: "for_each", data },
    ],
    edges: edges.map(([source, target]) => ({ source, target })),
  })

function itemsAfter(before: EditorGraph, edit: (graph: EditorGraph) => EditorGraph) {
  const outputs: Json[] = [null, { $payload: "big" }, { rows: [] }]
  const after = withLoopItems(before, edit(before), () => outputs)
  return after.steps.at(-1)!.data.node.data?.items
}

const connect = (port: string) => (graph: EditorGraph) => withEdge(graph, { step: "query", port }, "loop")

test("connecting, adding and inserting a loop set its items", () => {
  const add = (graph: EditorGraph) =>
    withNewStep(graph, "for_each", {}, { after: { step: "query", port: "" } }, { x: 0, y: 0 })
  const insert = (graph: EditorGraph) => insertIntoEdge(graph, "loop", graph.edges[0].id)
  for (const edit of [connect(""), add, insert])
    expect(itemsAfter(graphOf([["query", "other"]]), edit)).toBe("{{ input.rows }}")
})

test("other edits leave the loop alone", () => {
  const connected = () => graphOf([["query", "loop"]])
  expect(itemsAfter(graphOf([], { items: "{{ [1] }}" }), connect(""))).toBe("{{ [1] }}")
  expect(itemsAfter(graphOf([]), connect("error"))).toBeUndefined()
  expect(itemsAfter(graphOf([], {}, 1), connect(""))).toBeUndefined()
  expect(itemsAfter(graphOf([["other", "loop"]]), connect(""))).toBeUndefined()
  expect(itemsAfter(graphOf([]), connected)).toBeUndefined() // opening a file
  expect(itemsAfter(connected(), (graph) => ({ ...graph, edges: [...graph.edges] }))).toBeUndefined()
})
