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
  [{}, "The role author is not enough, and no rule permits it."],
  [{ role: "" }, "No role, and no rule that permits it."],
  [{ rules: ["night", "payouts"] }, "Forbidden by rules night, payouts."],
  [{ rules: ["fresh"], max_age_s: 900 }, "Only with a fresh login, at most 900 s old, as rule fresh says."],
  [{ rules: ["rule 7"] }, "Forbidden by rule 7."],
  [{ rules: ["signed"], signers: ["ann"] }, "Forbidden by rule signed without a signature (it names ann)."],
  [{ answer: "yes" }, "The role author is enough."],
  [{ answer: "yes", rules: ["support"] }, "Permitted by rule support."],
  [
    { answer: "held", rules: ["payouts"], agree: ["1 of finance", "2 of legal"] },
    "Once others have agreed: 1 of finance and 2 of legal, as rule payouts says.",
  ],
  [{ problem: "no such attribute" }, "A rule cannot be evaluated, and then nobody may: no such attribute"],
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
