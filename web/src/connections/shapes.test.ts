import { expect, test } from "vitest"
import { changesOf, faultsOfTest, grouped, type Tried } from "./shapes"

const tried = (node: string, more: Partial<Tried> = {}): Tried => ({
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

test("nodes that say the same are one line, and failures come first", () => {
  const lines = grouped([tried("a", { ms: 9 }), tried("b", { ok: false, text: "refused" }), tried("c")])
  expect(lines).toMatchObject([{ nodes: ["b"] }, { nodes: ["a", "c"], ms: 9 }])
})

test("an address that only has to be allowed is no fault of its field", () => {
  const nodes = [tried("a", { field: "host", allow: "db:1" }), tried("b", { field: "password" })]
  expect([...faultsOfTest(nodes).keys()]).toEqual(["fields.password"])
})
