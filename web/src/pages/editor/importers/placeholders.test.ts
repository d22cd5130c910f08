import { expect, test } from "vitest"
import type { WorkflowNode } from "../../../api"
import type { ImportResult } from "./foreignFormats"
import { isResolved, withPlaceholderMessages } from "./placeholders"

const placeholder = { id: "post", type: "fail", data: { code: "not_carried_over", message: "Post is not" } }
const found: ImportResult = {
  engine: "n8n",
  workflows: { main: { nodes: [placeholder] } },
  constructs: [
    { name: "Post", kind: "node", verdict: "not_carried_over", workflow: "main", steps: ["post"] },
    { name: "Zone", kind: "setting", verdict: "not_carried_over", workflow: "main" },
  ],
  to_make: [],
  files: {},
}

test("a construct is resolved when its placeholder is replaced or deleted, but not when it is renamed", () => {
  const resolvedWith = (...nodes: WorkflowNode[]) =>
    withPlaceholderMessages(found).map((construct) => isResolved(construct, { main: { nodes } }))
  expect(resolvedWith(placeholder)).toEqual([false, false])
  expect(resolvedWith({ ...placeholder, id: "renamed" })).toEqual([false, false])
  expect(resolvedWith({ ...placeholder, type: "http" })).toEqual([true, false])
  expect(resolvedWith()).toEqual([true, false])
})
