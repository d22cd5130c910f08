import { expect, test } from "vitest"
import { lineProblems, lineRange, explainResult, type PermissionResult } from "./permissions"

const result: PermissionResult = {
  who: "jwt:art",
  answer: "no",
  rules: [],
  agree: [],
  problem: null,
  role: "author",
  grants: [],
}

test.each<[Partial<PermissionResult>, string]>([
  [{}, "Neither the author role nor any rule allows this action."],
  [{ role: "" }, "The user has no role, and no rule allows this action."],
  [{ rules: ["night", "payouts"] }, "Denied by rules night, payouts."],
  [{ rules: ["fresh"], max_age_s: 900 }, "Requires a login within the last 900 seconds (rule fresh)."],
  [{ rules: ["rule 7"] }, "Denied by rule 7."],
  [
    { rules: ["signed"], signers: ["ann"] },
    "Denied by rule signed without a signature (signers in the rule: ann).",
  ],
  [{ answer: "yes" }, "Allowed by the author role."],
  [{ answer: "yes", rules: ["support"] }, "Allowed by rule support."],
  [
    { answer: "held", rules: ["payouts"], agree: ["1 of finance", "2 of legal"] },
    "Requires approval from 1 of finance and 2 of legal (rule payouts).",
  ],
  [{ problem: "no such attribute" }, "Denied because a rule could not be evaluated: no such attribute"],
])("the result is explained: %o", (changes, expected) => {
  expect(explainResult({ ...result, ...changes })).toBe(expected)
})

test("rule errors have line numbers, and other errors name their subject", () => {
  const places = [
    { path: "line 12", message: "unexpected token" },
    { path: "", message: "too long" },
    { path: "if_revision", message: "no number" },
  ]
  expect(lineProblems(places)).toEqual([
    { line: 12, message: "unexpected token" },
    { line: 0, message: "too long" },
    { line: 0, message: "if_revision: no number" },
  ])
})

test("a line is found in its text", () => {
  const text = "one\ntwo\n\nfour"
  for (const [line, found] of [
    [1, "one"],
    [2, "two"],
    [3, ""],
    [4, "four"],
    [9, ""],
  ] as const)
    expect(text.slice(...lineRange(text, line))).toBe(found)
})
