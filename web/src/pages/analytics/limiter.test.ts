import { expect, test } from "vitest"
import { createLimiter } from "./limiter"

const settled = () => new Promise((resolve) => setTimeout(resolve))

test("two tasks run at once, the others follow in order, and an aborted one never starts", async () => {
  const runLimited = createLimiter(2)
  const ends = new Map<string, [() => void, (error: Error) => void]>()
  const submit = (name: string, stop = new AbortController()) =>
    runLimited(() => new Promise<void>((...both) => ends.set(name, both)), stop.signal).catch(() => {})
  const cancelled = new AbortController()
  void [submit("a"), submit("b"), submit("c", cancelled), submit("d"), submit("e")]
  cancelled.abort()
  await settled()
  expect([...ends.keys()]).toEqual(["a", "b"])
  ends.get("b")![1](new Error("refused"))
  await settled()
  expect([...ends.keys()]).toEqual(["a", "b", "d"])
  for (const name of "ade") {
    ends.get(name)![0]()
    await settled()
  }
  void [submit("f"), submit("g"), submit("h")]
  await settled()
  expect([...ends.keys()].join("")).toBe("abdefg")
})
