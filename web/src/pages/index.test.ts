import { expect, test, vi } from "vitest"

vi.stubGlobal("document", { visibilityState: "visible", addEventListener: () => {} })
vi.stubGlobal("location", { hash: "" })
vi.stubGlobal("sessionStorage", { getItem: () => null })
vi.stubGlobal("addEventListener", () => {})
const { PAGES } = await import(".")

test("each page has a key and a place of its own", () => {
  const conflicts = PAGES.flatMap((one, index) =>
    PAGES.slice(index + 1)
      .filter((other) => one.place === other.place || (one.key && one.key === other.key))
      .map((other) => `${one.name} and ${other.name}`),
  )
  expect(conflicts).toEqual([])
})
