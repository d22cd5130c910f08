import { expect, test } from "vitest"
import {
  type PendingApproval,
  previewChange,
  executionOf,
  isUnapprovedUrgent,
  type ChangeRequest,
  rowsOf,
  describeActionResult,
  titleOf,
  countPending,
} from "./changeRequests"

const request: ChangeRequest = {
  id: "rq-1",
  operation: "registerWorkflow",
  thing: "workflow payout",
  by: "jwt:art",
  status: "waiting",
  asked: [{ rule: "payouts", needed: 1, who: "finance" }],
  waits_for: ["1 of finance"],
  agreed: [],
  at: "2026-12-24T12:00:00Z",
  until: "2026-12-25T12:00:00Z",
  ended_at: null,
  outcome: null,
  may_agree: false,
  why_not: "this is for finance",
  urgent: null,
  send_again: false,
}
const approval: PendingApproval = {
  execution_id: "e1",
  workflow_id: "order",
  step: "boss",
  path: [],
  title: null,
  until: null,
  signal: "approval:boss",
  at: "2026-12-24T12:00:00Z",
  agreed: [],
  missing: 1,
  may_answer: true,
  may_reply: false,
  status: "waiting",
  is_call: false,
  requested_by: [],
  trigger: null,
}

test("items that wait for the current user come first", () => {
  const mine = { ...request, id: "rq-0", may_agree: true }
  const answer = { decisions: [request, mine], approvals: [approval] }
  const rows = rowsOf(answer, "jwt:fay")
  expect(rows.map((row) => ("step" in row ? row.step : row.id))).toEqual(["rq-0", "boss", "rq-1"])
  expect(countPending(answer, "jwt:fay")).toBe(2)
  expect(countPending({ decisions: [{ ...mine, status: "done" }], approvals: [] }, "jwt:fay")).toBe(0)
})

test("only a change that was applied immediately and is still pending counts as unapproved", () => {
  const urgent = { ...request, urgent: "the shop is down" }
  expect([urgent, request, { ...urgent, status: "done" as const }].map(isUnapprovedUrgent)).toEqual([
    true,
    false,
    false,
  ])
})

test.each([
  ["registerWorkflow", "workflow payout", "register workflow payout"],
  ["cancelExecution", "workflow payout", "cancel execution: workflow payout"],
  ["putRules", "the tenant", "put policies"],
])("%s of %s is described as %s", (operation, thing, title) => {
  expect(titleOf({ ...request, operation, thing })).toBe(title)
})

test("a workflow is compared with the one that is there, rules with the text before", () => {
  const sent = (body: unknown) => ({ method: "POST", path: "/", body }) as ChangeRequest["request"]
  const [old, next] = [{ nodes: [{ id: "a" }] }, { nodes: [{ id: "b" }] }]
  expect(previewChange({ ...request, request: sent({ id: "payout", workflow: next }), before: old })).toEqual(
    {
      kind: "workflow",
      before: old,
      after: next,
    },
  )
  const rules = { ...request, operation: "putRules", request: sent({ text: "new" }) }
  expect(previewChange({ ...rules, before: "old" })).toEqual({ kind: "text", before: "old", after: "new" })
  expect(previewChange({ ...rules, before: null })).toEqual({ kind: "text", before: "", after: "new" })
  expect(
    previewChange({
      ...request,
      operation: "deleteWorkflow",
      request: { method: "DELETE", path: "/", body: null },
      before: old,
    }),
  ).toEqual({
    kind: "gone",
    before: old,
  })
  expect(previewChange({ ...request, request: sent("nodes: []"), before: old })).toEqual({ kind: "other" })
})

test("the approver of a workflow sees who signed it", () => {
  const body = { workflow: { nodes: [] }, signers: ["ann", "bob"] }
  const pending = { ...request, request: { method: "POST", path: "/v1/workflows", body } }
  expect(previewChange(pending)).toMatchObject({ kind: "workflow", signers: ["ann", "bob"] })
})

test("what is done is compared with nothing: what is there is the same", () => {
  const rules = { ...request, operation: "putRules", before: "new" }
  const done = { ...rules, request: { method: "PUT", path: "/", body: { text: "new" } } }
  expect(previewChange({ ...done, status: "done" })).toEqual({ kind: "other" })
  expect(previewChange({ ...done, urgent: "the shop is down" })).toEqual({ kind: "other" })
})

test("a request that must be resent waits only for its requester", () => {
  const agreed: ChangeRequest = { ...request, status: "agreed", send_again: true }
  const answer = { decisions: [agreed, { ...agreed, send_again: false }], approvals: [] }
  expect([countPending(answer, "jwt:art"), countPending(answer, "cert:art")]).toEqual([1, 0])
  expect(describeActionResult("agree", request, agreed)).toBe(
    "Approved. The requester must resubmit the request to apply it.",
  )
})

test("an approver is informed of a second rule that appears only on approval", () => {
  const asked = [...request.asked, { rule: "nights", needed: 2, who: "ops" }]
  expect(describeActionResult("agree", request, { ...request, asked, waits_for: ["2 of ops"] })).toBe(
    "Not applied yet. Policy nights also requires approval. Waiting for 2 of ops.",
  )
  expect(describeActionResult("agree", request, request)).toBe("Approved. Still waiting for 1 of finance.")
})

test("what is put under a name is compared field by field, and the rules of all tenants as a text", () => {
  const put = (path: string, body: unknown) => ({ method: "PUT", path, body }) as ChangeRequest["request"]
  const value = { ...request, operation: "putValue", thing: "the tenant", before: { value: 1 } }
  const pending = { ...value, request: put("/v1/kv/a%20b", { value: 2, if_revision: 7 }) }
  expect(previewChange(pending)).toEqual({ kind: "fields", before: { value: 1 }, after: { value: 2 } })
  expect(titleOf(pending)).toBe("put value a b")
  expect(previewChange({ ...pending, before: null })).toEqual({ kind: "other" })
  const rules = {
    ...request,
    operation: "putClusterRules",
    request: put("/", { text: "new" }),
    before: "old",
  }
  expect(previewChange(rules)).toEqual({ kind: "text", before: "old", after: "new" })
})

test("the execution of a request is the one that it has started, else the one that it names", () => {
  const [old, made] = ["a".repeat(26), "b".repeat(26)]
  const fork = { ...request, request: { method: "POST", path: `/v1/executions/${old}/fork`, body: null } }
  expect(executionOf(fork)).toBe(old)
  expect(executionOf({ ...fork, answer: { status: 202, body: { id: made } } })).toBe(made)
  expect(executionOf({ ...request, answer: { status: 201, body: { id: "payout" } } })).toBeUndefined()
})
