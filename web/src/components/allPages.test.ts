import { expect, test } from "vitest"
import { allPages } from "./allPages"

const PAGES: Record<string, object> = {
  "/list?all=1": { a: [1], b: [7], cursor: "x y" },
  "/list?all=1&cursor=x+y": { a: [2], b: [], cursor: "z" },
  "/list?all=1&cursor=z": { a: [3], b: [8], cursor: null },
}
const by = async <T>(path: string) => ({ ...PAGES[path] }) as T

test("the lists of all pages are joined", async () => {
  expect(await allPages(by)("/list?all=1")).toEqual({ a: [1, 2, 3], b: [7, 8], cursor: null })
})

test("the cursor remains if the page limit is reached", async () => {
  expect(await allPages(by, { pagesMax: 2 })("/list?all=1")).toEqual({ a: [1, 2], b: [7], cursor: "z" })
})
