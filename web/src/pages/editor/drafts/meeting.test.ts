import { expect, test } from "vitest"
import type { Workflow } from "../../../api"
import { meetingOf, toldSaved } from "./meeting"

const one = (version: number, more = {}) => ({ version, hash: `h${version}`, ...more }) as Workflow
const mergedWith = (base: number, current: Workflow, newest = current, takes?: boolean) =>
  meetingOf(one(base), { current, newest }, takes).theirs?.version

test("what has gone live or was redrawn meanwhile is merged", () => {
  expect(mergedWith(3, one(3))).toBeUndefined()
  expect(mergedWith(3, one(7))).toBe(7)
  expect(mergedWith(3, one(3, { hash: "redrawn" }))).toBe(3)
})

test("a held version is merged by choice, one in its release unless one declines, a turned-back one never", () => {
  expect(mergedWith(3, one(3), one(4))).toBeUndefined()
  expect(mergedWith(3, one(3), one(4), true)).toBe(4)
  expect(mergedWith(3, one(3, { releasing_version: 4 }), one(4))).toBe(4)
  expect(mergedWith(3, one(3, { releasing_version: 4 }), one(4), false)).toBeUndefined()
  expect(mergedWith(3, one(3), one(4, { turned_back: true }), true)).toBeUndefined()
})

test("a draft of a held version is not merged with the older live one", () => {
  expect(mergedWith(4, one(3), one(4))).toBeUndefined()
  expect(mergedWith(4, one(3), one(5))).toBe(5)
  expect(mergedWith(4, one(3), one(5), false)).toBeUndefined()
})

test("after an older version was registered again, a save goes behind that", () => {
  for (const base of [3, 4]) {
    const { behind, theirs, aside } = meetingOf(one(base), { current: one(3), newest: one(4), isLeft: true })
    expect([behind.version, theirs, aside]).toEqual([3, undefined, undefined])
  }
})

test("a save says what is live after it", () => {
  const before = one(3, { live_version: 3, newest_version: 5 })
  const told = (version: number, live_version: number, turned_back = false) =>
    toldSaved(one(version, { live_version, turned_back }), before, version !== live_version)
  expect(told(6, 6)).toBe("Saved as version 6")
  expect(told(6, 3)).toBe("Saved as version 6, and held: version 3 stays live")
  expect(told(3, 3)).toContain("stays version 3")
  expect(told(1, 1)).toBe("This is the same as version 1, which is live now")
  expect(told(4, 3, true)).toContain("turned back; version 3 stays live")
})
