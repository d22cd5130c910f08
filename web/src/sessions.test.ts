import { beforeEach, expect, test, vi } from "vitest"
import { saveLogin, session } from "./api"
import { checkActivity, IDLE_MS, logIn, logOut, markActive, RENEW_GAP_MS } from "./sessions"

/** Returns a storage whose keys are its enumerable properties, as in a browser. */
function storage() {
  const items: Record<string, string> = Object.create({
    getItem: (key: string) => items[key] ?? null,
    setItem: (key: string, value: string) => (items[key] = value),
    removeItem: (key: string) => delete items[key],
    clear: () => Object.keys(items).map((key) => delete items[key]),
  })
  return items
}

let requests: string[]
let status: number

beforeEach(() => {
  vi.useFakeTimers({ toFake: ["Date"] })
  requests = []
  status = 201
  vi.stubGlobal("sessionStorage", storage())
  vi.stubGlobal("localStorage", storage())
  vi.stubGlobal("location", { reload() {} })
  vi.stubGlobal("addEventListener", () => {})
  vi.stubGlobal("fetch", async (path: string, { method, headers }: RequestInit) => {
    requests.push(`${method} ${path} ${new Headers(headers).get("Authorization")}`)
    return Response.json({ token: `tns1-${requests.length}` }, { status })
  })
})

const wait = (ms: number) => vi.setSystemTime(Date.now() + ms)

test("a login stores a session token instead of the API token, and ends the previous session", async () => {
  await logIn("tna1-ann")
  expect(session.token).toBe("tns1-1")
  await logIn("tna1-bob")
  expect(session.token).toBe("tns1-2")
  expect(requests.at(-1)).toBe("DELETE /v1/sessions/current Bearer tns1-1")
})

test("a new SSO login revokes the previous JWT", () => {
  session.token = "old.jwt.x"
  saveLogin({ token: "new.jwt.x", expires_in_s: 60, refresh_token: null }, { isNew: true })
  expect(requests).toEqual(["DELETE /v1/sessions/current Bearer old.jwt.x"])
})

test("the API token is used only until the cluster can store a session", async () => {
  status = 503
  await logIn("tna1-ann")
  expect(session.token).toBe("tna1-ann")
  status = 201
  wait(RENEW_GAP_MS)
  markActive()
  checkActivity()
  await vi.waitFor(() => expect(session.token).toBe("tns1-2"))
})

test("only activity renews a session, and an idle user is logged out", async () => {
  await logIn("tna1-ann")
  wait(RENEW_GAP_MS)
  checkActivity()
  expect(requests).toHaveLength(1)
  markActive()
  checkActivity()
  expect(requests.at(-1)).toBe("POST /v1/sessions/current:renew Bearer tns1-1")
  wait(IDLE_MS - 1)
  expect(checkActivity()).toBe(false)
  wait(1)
  expect(checkActivity()).toBe(true)
  expect([session.token, requests.at(-1)]).toEqual([null, "DELETE /v1/sessions/current Bearer tns1-1"])
})

test("reloading the page does not postpone the renewal of a session", async () => {
  await logIn("tna1-ann")
  for (let load = 0; load < 3; load++) {
    wait(RENEW_GAP_MS * 0.6)
    vi.resetModules()
    const stop = (await import("./sessions")).watchActivity()
    stop()
  }
  expect(requests.at(-1)).toBe("POST /v1/sessions/current:renew Bearer tns1-1")
})

test.each([
  [true, []],
  [false, ["thaiyyal.draft ann copy unsent"]],
])("logout clears the browser's storage (discarding drafts: %s)", (discardsDrafts, left) => {
  localStorage.setItem("thaiyyal.theme", "dark")
  localStorage.setItem("thaiyyal.filters", "{}")
  localStorage.setItem("thaiyyal.draft ann copy unsent", '{"revision":"1"}\n')
  localStorage.setItem("thaiyyal.draft ann copy sent", '{"revision":"2"}\n')
  localStorage.setItem("thaiyyal.draft ann sent sent", '{"revision":"2"}')
  logOut({ discardsDrafts })
  expect(Object.keys(localStorage)).toEqual(["thaiyyal.theme", ...left])
})
