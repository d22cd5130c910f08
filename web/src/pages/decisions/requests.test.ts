import { expect, test } from "vitest"
import { type Approval, contentOf, isUnagreed, type Request, rowsOf, titleOf, waitingIn } from "./requests"

const request: Request = {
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
}
const approval: Approval = {
  execution_id: "e1",
  workflow_id: "order",
  step: "boss",
  signal: "approval:boss",
  at: "2026-12-24T12:00:00Z",
  agreed: [],
  missing: 1,
}

test("what waits for whoever looks stands first", () => {
  const mine = { ...request, id: "rq-0", may_agree: true }
  const answer = { decisions: [request, mine], approvals: [approval] }
  const rows = rowsOf(answer)
  expect(rows.map((row) => ("step" in row ? row.step : row.id))).toEqual(["rq-0", "boss", "rq-1"])
  expect(waitingIn(answer)).toBe(2)
  expect(waitingIn({ decisions: [{ ...mine, status: "done" }], approvals: [] })).toBe(0)
})

test("only what was done at once, and waits, lacks its agreement", () => {
  const urgent = { ...request, urgent: "the shop is down" }
  expect([urgent, request, { ...urgent, status: "done" as const }].map(isUnagreed)).toEqual([
    true,
    false,
    false,
  ])
})

test.each([
  ["registerWorkflow", "workflow payout", "register workflow payout"],
  ["cancelExecution", "workflow payout", "cancel execution: workflow payout"],
  ["putRules", "the tenant", "put rules"],
])("%s of %s is told as %s", (operation, thing, title) => {
  expect(titleOf({ ...request, operation, thing })).toBe(title)
})

test("a workflow is compared with the one that is there, rules with the text before", () => {
  const sent = (body: unknown) => ({ method: "POST", path: "/", body }) as Request["request"]
  const [old, next] = [{ nodes: [{ id: "a" }] }, { nodes: [{ id: "b" }] }]
  expect(contentOf({ ...request, request: sent({ id: "payout", workflow: next }), before: old })).toEqual({
    kind: "workflow",
    before: old,
    after: next,
  })
  const rules = { ...request, operation: "putRules", request: sent({ text: "new" }) }
  expect(contentOf({ ...rules, before: "old" })).toEqual({ kind: "text", before: "old", after: "new" })
  expect(contentOf({ ...rules, before: null })).toEqual({ kind: "text", before: "", after: "new" })
  expect(contentOf({ ...request, operation: "deleteWorkflow", request: sent(null), before: old })).toEqual({
    kind: "gone",
    before: old,
  })
  expect(contentOf({ ...request, request: sent("nodes: []"), before: old })).toEqual({ kind: "other" })
})

test("what is done is compared with nothing: what is there is the same", () => {
  const rules = { ...request, operation: "putRules", before: "new" }
  const done = { ...rules, request: { method: "PUT", path: "/", body: { text: "new" } } }
  expect(contentOf({ ...done, status: "done" })).toEqual({ kind: "other" })
  expect(contentOf({ ...done, urgent: "the shop is down" })).toEqual({ kind: "other" })
})
