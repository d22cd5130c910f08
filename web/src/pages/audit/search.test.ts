import { expect, test } from "vitest"
import { type AuditRecord, type AuditSearchResult, mergeNewer } from "./search"

const found = (numbers: number[], cursor: string | null): AuditSearchResult => ({
  records: numbers.map((number) => ({ number }) as AuditRecord),
  cursor,
})

test("new records appear above earlier results, and the search continues from its position", () => {
  expect(mergeNewer(found([7, 3], "2"), found([9, 7], null))).toEqual(found([9, 7, 3], "2"))
  expect(mergeNewer(found([7, 3], "2"), found([9, 7], "7"))).toEqual(found([9, 7, 3], "2"))
  expect(mergeNewer(found([7, 3], "2"), found([], null))).toEqual(found([7, 3], "2"))
  expect(mergeNewer(found([], null), found([9], null))).toEqual(found([9], null))
})

test("no gap is left between the new and the known", () => {
  expect(mergeNewer(found([7, 3], null), found([90, 80], "80"))).toEqual(found([90, 80], "80"))
  expect(mergeNewer(found([7, 3], null), found([], "80"))).toEqual(found([], "80"))
})
