import { beforeEach, expect, test, vi } from "vitest"
import type { Json } from "../api"
import { checkUnmasked, isClass, loadDataClasses } from "./dataClasses"
import { masksIn } from "./masks"
import { MaskedDataReader } from "./reader"

let node: { masked: Json; opened: Json }
let records: (string | null)[]

beforeEach(async () => {
  records = []
  vi.stubGlobal("sessionStorage", { getItem: () => null })
  vi.stubGlobal("fetch", async (path: string, { headers }: { headers: Headers }) => {
    const items = [
      { name: "personal", may_read: true },
      { name: "hr", may_read: false },
    ]
    if (path === "/v1/data/classes") return Response.json({ items })
    if (headers.has("X-Thaiyyal-Masks")) return Response.json(node.masked)
    records.push(headers.get("X-Thaiyyal-Reason"))
    return Response.json(node.opened)
  })
  await loadDataClasses({ isDue: true })
})

test("only classes of the tenant make a mask", () => {
  const found = masksIn("[info] [hr, personal] a[0] [hr, held] [personal, erased 2026-06-01]", isClass)
  expect(found.map(({ classes, why }) => `${classes}/${why}`)).toEqual([
    "hr,personal/",
    "hr/held",
    "personal/erased 2026-06-01",
  ])
})

test("a poll is recorded only when it brings a new mask", async () => {
  const reader = new MaskedDataReader("Tür 7")
  const at = (done: number, id: Json) => ({ done, node_results: { id } })
  for (const done of [1, 2, 3]) {
    node = { masked: at(done, "[personal]"), opened: at(done, { name: "Ann" }) }
    expect(await reader.get("/x")).toEqual(node.opened)
  }
  expect(records).toEqual(["T%C3%BCr%207"])
  node.masked = at(3, "[personal, erased 2026-06-01]")
  expect(await reader.get("/x")).toEqual(node.masked)
})

test("a line that takes the place of another does not get its text", async () => {
  const reader = new MaskedDataReader("")
  for (const id of ["1", "2"]) {
    node = { masked: { lines: [{ id, text: "[personal]" }] }, opened: { lines: [{ id, text: `Ann ${id}` }] } }
    expect(await reader.get("/x")).toEqual(node.opened)
  }
})

test("reordered rows retain their texts, and volatile values cause no new read", async () => {
  const reader = new MaskedDataReader("")
  const groups = (order: string[], text: (name: string) => string, second: number) =>
    order.map((fingerprint) => ({ fingerprint, message: `${text(fingerprint)}, in ${second}s` }))
  for (const [second, order] of [
    ["a", "b"],
    ["b", "a"],
  ].entries()) {
    node = {
      masked: groups(order, () => "[personal]", second),
      opened: groups(order, (name) => name, second),
    }
    const shown = await reader.get(`/x?limit=9&since=${second}`, undefined, /, in \d+s/g)
    expect(shown).toEqual(order.map((name) => ({ fingerprint: name, message: name })))
  }
  expect(records).toHaveLength(1)
})

test("nothing is opened before Show, nor what one may not see", async () => {
  node = { masked: "[personal]", opened: "Ann" }
  await new MaskedDataReader().get("/x")
  node.masked = "[hr, personal]"
  await new MaskedDataReader("").get("/x")
  expect(records).toEqual([])
})

test("a mask is not sent back, wherever it is moved", () => {
  expect(() => checkUnmasked({ to: ["[hr]"] }, { pay: "[hr]" })).toThrow("to.0 [hr]")
  checkUnmasked({ pay: 5, tag: "[info]" }, { pay: "[hr]", tag: "[info]" })
})
