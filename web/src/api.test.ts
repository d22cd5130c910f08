import { expect, test } from "vitest"
import { extractToken, ApprovalRequired, parseApprovalRequired, Problem } from "./api"

test("a token is found in all that people paste", () => {
  const link = "http://127.0.0.1:7410/#/login?token=tna1-a_b.c"
  for (const pasted of [link, " tna1-a_b.c\n", "\u201ctna1-a_b.c\u201d", "tna1-a_\u200bb.c", "tna1-a\n_b.c"])
    expect(extractToken(pasted)).toBe("tna1-a_b.c")
})

test("a change request is distinguished from other responses", () => {
  const waiting = parseApprovalRequired({
    waits_for: ["1 of finance", "2 of legal"],
    request: "rq-17",
    thing: "workflow payout",
  })
  expect(waiting).toBeInstanceOf(ApprovalRequired)
  expect(waiting!.request).toBe("rq-17")
  expect(waiting!.message).toContain("1 of finance and 2 of legal")
  for (const response of [null, "rq-17", { id: "e1", waits_for: "a signal" }, { request: "rq-17" }])
    expect(parseApprovalRequired(response)).toBeUndefined()
})

test("only a refusal for data residency sends the console to another region", () => {
  const urlOf = (code: string, addresses: string[]) =>
    new Problem(421, code, "", "", [], { elsewhere: { addresses } }).regionUrl
  expect(urlOf("outside_region", ["javascript:x", "https://eu.example"])).toBe("https://eu.example")
  expect(urlOf("unavailable", ["https://eu.example"])).toBeUndefined()
})
