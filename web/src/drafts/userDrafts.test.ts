import { expect, test, vi } from "vitest"

const sessionItems = new Map([["thaiyyal.token", "of ann"]])
vi.stubGlobal("sessionStorage", {
  getItem: (key: string) => sessionItems.get(key) ?? null,
  setItem: (key: string, text: string) => sessionItems.set(key, text),
  removeItem: (key: string) => sessionItems.delete(key),
})
vi.stubGlobal("document", { visibilityState: "visible", addEventListener: () => {} })
vi.mock("../session", () => ({}))
const { session } = await import("../api")
const { createDraftApiCall } = await import("./userDrafts")

test("a draft that is still to be sent does not go to the tenant that is chosen meanwhile", async () => {
  const written: string[] = []
  vi.stubGlobal("fetch", async (_: string, { method, headers }: RequestInit) => {
    const tenant = new Headers(headers).get("X-Thaiyyal-Tenant") ?? "default"
    if (method === "PUT") written.push(tenant)
    return Response.json({ tenant, person: "ann" })
  })
  const call = createDraftApiCall("default/ann")
  await call("PUT", "/v1/drafts/a", "{}")
  session.tenant = "shop"
  await expect(call("PUT", "/v1/drafts/a", "{}")).rejects.toMatchObject({ status: 403 })
  expect(written).toEqual(["default"])
})
