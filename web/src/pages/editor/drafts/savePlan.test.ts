import { expect, test } from "vitest"
import type { Workflow } from "../../../api"
import { planSave, describeSave } from "./savePlan"

const makeVersion = (version: number, more = {}) => ({ version, hash: `h${version}`, ...more }) as Workflow
const mergedWith = (base: number, current: Workflow, newest = current, takes?: boolean) =>
  planSave(makeVersion(base), { current, newest }, takes).theirs?.version

test("what has gone live or was redrawn meanwhile is merged", () => {
  expect(mergedWith(3, makeVersion(3))).toBeUndefined()
  expect(mergedWith(3, makeVersion(7))).toBe(7)
  expect(mergedWith(3, makeVersion(3, { hash: "redrawn" }))).toBe(3)
})

test("a staged version is merged on request, a canary by default, and a rolled-back one never", () => {
  expect(mergedWith(3, makeVersion(3), makeVersion(4))).toBeUndefined()
  expect(mergedWith(3, makeVersion(3), makeVersion(4), true)).toBe(4)
  expect(mergedWith(3, makeVersion(3, { releasing_version: 4 }), makeVersion(4))).toBe(4)
  expect(mergedWith(3, makeVersion(3, { releasing_version: 4 }), makeVersion(4), false)).toBeUndefined()
  expect(mergedWith(3, makeVersion(3), makeVersion(4, { turned_back: true }), true)).toBeUndefined()
})

test("a draft of a staged version is not merged with the older live one", () => {
  expect(mergedWith(4, makeVersion(3), makeVersion(4))).toBeUndefined()
  expect(mergedWith(4, makeVersion(3), makeVersion(5))).toBe(5)
  expect(mergedWith(4, makeVersion(3), makeVersion(5), false)).toBeUndefined()
})

test("after an older version is registered again, a save follows that version", () => {
  for (const base of [3, 4]) {
    const { predecessor, theirs, staged } = planSave(makeVersion(base), {
      current: makeVersion(3),
      newest: makeVersion(4),
      isLeft: true,
    })
    expect([predecessor.version, theirs, staged]).toEqual([3, undefined, undefined])
  }
})

test("a save reports which version is live afterwards", () => {
  const before = makeVersion(3, { live_version: 3, newest_version: 5 })
  const message = (version: number, live_version: number, turned_back = false) =>
    describeSave(makeVersion(version, { live_version, turned_back }), before, version !== live_version)
  expect(message(6, 6)).toBe("Saved as version 6")
  expect(message(6, 3)).toBe("Saved as version 6 (staged). Version 3 is still live.")
  expect(message(3, 3)).toContain("still version 3")
  expect(message(1, 1)).toBe("This is the same as version 1, which is now live")
  expect(message(4, 3, true)).toContain("rolled back. Version 3 is still live.")
})
