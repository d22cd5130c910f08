import { afterEach, expect, test, vi } from "vitest"
import { asCurl, subscribe, parseOperations, type GraphQLRequest, parseVariables } from "./requests"

vi.stubGlobal("sessionStorage", { getItem: () => null })
afterEach(() => void vi.useRealTimers())

const SUBSCRIPTION: GraphQLRequest = {
  kind: "subscription",
  body: { query: "subscription { changes { cursor } }" },
}

test("the operations of a document are listed, unless it is invalid", () => {
  expect(parseOperations("{ a } fragment F on T { b } mutation M { c }")).toEqual([
    { name: "", kind: "query" },
    { name: "M", kind: "mutation" },
  ])
  expect(parseOperations("{ a")).toBeUndefined()
})

test("variables are an object, or nothing", () => {
  expect(parseVariables(" \n")).toEqual({})
  expect(parseVariables('{"a": 1}')).toEqual({ value: { a: 1 } })
  for (const text of ["[]", "null", "{a: 1}"]) expect(parseVariables(text).problem).toBeTruthy()
})

test("a command has nothing that a shell or a terminal would take for its own", () => {
  const to = { origin: "http://[::1]:7410", tenant: "a", needsLogin: false }
  expect(asCurl({ kind: "query", body: { query: "it's $HOME\n\x9b" } }, to)).toBe(
    "curl -sS -H 'X-Thaiyyal-Tenant: a' -H 'Content-Type: application/json' 'http://[::1]:7410/v1/graphql' " +
      String.raw`-d '{"query":"it'\''s $HOME\n\u009b"}'`,
  )
})

/** Subscribe to a mock node that returns these responses in order. */
async function runSubscription(...responses: (Response | Error)[]) {
  vi.useFakeTimers()
  const [eventIds, messages]: [(string | null)[], string[]] = [[], []]
  vi.stubGlobal("fetch", async (_path: string, { headers }: { headers: Headers }) => {
    eventIds.push(headers.get("Last-Event-ID"))
    const response = responses.shift()
    if (response instanceof Error) throw response
    return response
  })
  const follower = { place: "", onMessage: (text: string) => messages.push(text), onLine: () => {} }
  let end: unknown
  subscribe(SUBSCRIPTION, follower, { signal: new AbortController().signal }).then(
    () => (end = "complete"),
    (error) => (end = error),
  )
  await vi.waitFor(async () => {
    await vi.advanceTimersByTimeAsync(10_000)
    expect(end).toBeDefined()
  })
  return { places: eventIds, messages, end }
}

const next = (id: string, data: string) => `id: ${id}\nevent: next\ndata: ${data}\n\n`
const COMPLETE = "event: complete\ndata:\n\n"

test("a subscription resumes after its last complete message, whatever interrupted it", async () => {
  const silent = new ReadableStream({
    start: (to) => to.enqueue(new TextEncoder().encode(next("p2", "two"))),
  })
  const {
    places: eventIds,
    messages,
    end,
  } = await runSubscription(
    new Response(`${next("p1", "one\u2028line")}: still here\n\nid: p2\nevent: next\ndata: tw`),
    new TypeError("no connection"),
    new Response("{}", { status: 503 }),
    new Response(silent),
    new Response(next("p3", "three") + COMPLETE),
  )
  expect(eventIds).toEqual([null, "p1", "p1", "p1", "p2"])
  expect(messages).toEqual(["one\u2028line", "two", "three"])
  expect(end).toBe("complete")
})

test("a forbidden subscription is not retried", async () => {
  const { end } = await runSubscription(new Response('{"code": "forbidden"}', { status: 403 }))
  expect(end).toMatchObject({ code: "forbidden" })
})
