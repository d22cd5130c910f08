import { expect, test, vi } from "vitest"
import { saveFilter, savedFilters } from "./savedFilters"

test("a filter that another tab has saved meanwhile stays", () => {
  const store = new Map<string, string>()
  vi.stubGlobal("localStorage", {
    getItem: (name: string) => store.get(name) ?? null,
    setItem: (name: string, value: string) => store.set(name, value),
  })
  saveFilter("failed", "status=failed")
  const [[name]] = store
  store.set(name, JSON.stringify({ ...savedFilters(), "by another tab": "tag=a:b" }))
  expect(saveFilter("waiting", "status=waiting")).toHaveProperty("by another tab")
  expect(Object.keys(saveFilter("failed", undefined))).toEqual(["by another tab", "waiting"])
})
