import { expect, test } from "vitest"
import { changesOf, fieldErrorsOfTest, groupTestResults, type ConnectionTestResult } from "./api"

const testResult = (node: string, more: Partial<ConnectionTestResult> = {}): ConnectionTestResult => ({
  node,
  ok: true,
  text: "Acme 1",
  ms: 1,
  field: null,
  allow: null,
  ...more,
})

test("only what was changed is sent, and what was emptied as null", () => {
  const before = { host: "a", port: 1, hosts: ["b"], tls: true }
  expect(changesOf(before, { host: "a", hosts: ["b"], tls: false, token: null })).toEqual({
    port: null,
    tls: false,
    token: null,
  })
})

test("nodes with the same result share a line, and failures come first", () => {
  const lines = groupTestResults([
    testResult("a", { ms: 9 }),
    testResult("b", { ok: false, text: "refused" }),
    testResult("c"),
  ])
  expect(lines).toMatchObject([{ nodes: ["b"] }, { nodes: ["a", "c"], ms: 9 }])
})

test("an address that only needs to be allowed is not a field error", () => {
  const nodes = [testResult("a", { field: "host", allow: "db:1" }), testResult("b", { field: "password" })]
  expect([...fieldErrorsOfTest(nodes).keys()]).toEqual(["fields.password"])
})
