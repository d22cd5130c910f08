import { expect, test } from "vitest"
import { lineDifference } from "./lineDiff"

const renderDiff = (before: string, after: string) =>
  lineDifference(before, after).map((line) =>
    "left" in line ? `… ${line.left}` : `${{ same: " ", removed: "-", added: "+" }[line.kind]}${line.text}`,
  )

test("a line that is put between others leaves them as they are", () => {
  expect(renderDiff("a\nb\nc\n", "a\nnew\nb\nc")).toEqual([" a", "+new", " b", " c"])
})

test("changed, removed and added lines are distinguished", () => {
  expect(renderDiff("a\nb\nc\nd", "a\nB\nc\nd\ne")).toEqual([" a", "-b", "+B", " c", " d", "+e"])
})

test("what is the same far from a change is counted only", () => {
  const many = Array.from({ length: 20 }, (_, index) => `line ${index}`)
  expect(renderDiff(many.join("\n"), [...many, "new"].join("\n"))).toEqual([
    "… 17",
    " line 17",
    " line 18",
    " line 19",
    "+new",
  ])
})

test("without a text before all is new, and line ends are no change", () => {
  expect(renderDiff("", "a\nb")).toEqual(["+a", "+b"])
  expect(renderDiff("a\r\nb\r\n", "a\nb")).toEqual(["… 2"])
})

test("texts of many lines that share none are shown one after the other", () => {
  const of = (name: string) => Array.from({ length: 3000 }, (_, index) => `${name} ${index}`).join("\n")
  const found = lineDifference(of("old"), of("new"))
  expect(found).toHaveLength(6000)
  expect(found[2999]).toEqual({ kind: "removed", text: "old 2999" })
})
