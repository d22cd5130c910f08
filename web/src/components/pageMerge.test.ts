import { expect, test } from "vitest"
import { type LoadedRows, mergeRefetchedPage } from "./pageMerge"

const rows = (...ids: string[]) => ids.map((id) => ({ id }))
const loaded = (...ids: string[]): LoadedRows<{ id: string }> => ({
  rows: rows(...ids),
  checkpoints: [],
  next: "c",
})
const ids = ({ rows }: LoadedRows<{ id: string }>) => rows.map(({ id }) => id).join("")

test("new rows come in above, and what follows stays", () => {
  expect(ids(mergeRefetchedPage(loaded("c", "b", "a"), 0, rows("d", "c", "b"), "x"))).toBe("dcba")
})

test("a row that no longer fits the filter goes away", () => {
  expect(ids(mergeRefetchedPage(loaded("d", "c", "b", "a"), 0, rows("d", "b"), "x"))).toBe("dba")
})

test("when nothing is known of the fresh rows there may be a gap, and the rest is dropped", () => {
  const after = mergeRefetchedPage(loaded("c", "b"), 0, rows("z", "y"), "x")
  expect([ids(after), after.next]).toEqual(["zy", "x"])
})

test("the last page ends the list", () => {
  const after = mergeRefetchedPage(loaded("c", "b", "a"), 1, rows("b"), null)
  expect([ids(after), after.next]).toEqual(["cb", null])
})

test("a part in the middle is renewed in its place", () => {
  expect(ids(mergeRefetchedPage(loaded("e", "d", "c", "b", "a"), 2, rows("c", "b"), "x"))).toBe("edcba")
})
