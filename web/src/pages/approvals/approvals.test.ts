import { expect, test } from "vitest"
import {
  buildResponse,
  choicesOf,
  errorsByField,
  fieldsOf,
  formatLoopItem,
  formatTimeLeft,
  type ApprovalDetails,
  confirmationMessage,
} from "./approvals"

const plain = { form: [], choices: null }

test("an approval without choices is approved or rejected, and has a comment", () => {
  const [reject, approve] = choicesOf(plain)
  expect(buildResponse({ comment: "no" }, reject)).toEqual({ approved: false, comment: "no" })
  expect(buildResponse({ comment: undefined }, approve)).toStrictEqual({ approved: true })
  expect(fieldsOf(plain).map(({ title }) => title)).toEqual(["Comment"])
})

test("a field shows which buttons require it", () => {
  const form = [{ name: "comment", description: "for the customer", required_when: ["store_credit", "no"] }]
  const fields = fieldsOf({ form, choices: ["yes", "store_credit", "no"] })
  expect(fields.map(({ description }) => description)).toEqual([
    "for the customer; required for Store credit and No",
  ])
})

test("only field errors are shown at a field", () => {
  const places = [
    { path: "comment", message: "is required to reject" },
    { path: "payload", message: "cannot be read" },
  ]
  expect([...errorsByField(fieldsOf(plain), places)]).toEqual([["comment", "This is required to reject."]])
})

test("one of several approvers is informed that the approval is still pending", () => {
  const approval = { needed: 3, decisions: [{}] } as unknown as ApprovalDetails
  const [reject, approve] = choicesOf(plain)
  const [voucher] = choicesOf({ choices: ["voucher"] })
  expect(confirmationMessage(approval, approve)).toBe("Your approval was recorded. 1 more is required.")
  expect(confirmationMessage(approval, reject)).toBe("Rejected")
  expect(confirmationMessage(approval, voucher)).toBe("You chose Voucher")
})

test("the remaining time is shown in minutes, and items are numbered from one", () => {
  const now = Date.parse("2026-12-24T12:00:00Z")
  expect(formatTimeLeft("2026-12-26T15:00:30Z", now)).toBe("in 2 d 3 h")
  expect(formatTimeLeft("2026-12-24T11:59:00Z", now)).toBe("in under 1 min")
  expect(formatLoopItem({ path: [1], is_call: true })).toBe("")
  expect([[], [0, 2]].map((path) => formatLoopItem({ path, is_call: false }))).toEqual(["", "item 1.3"])
})
