import { expect, test } from "vitest"
import { turns } from "./turns"

const settled = () => new Promise((resolve) => setTimeout(resolve))

test("two are under way, the others follow in their order, and one that is given up is never begun", async () => {
  const inTurn = turns(2)
  const ends = new Map<string, [() => void, (error: Error) => void]>()
  const ask = (name: string, stop = new AbortController()) =>
    inTurn(() => new Promise<void>((...both) => ends.set(name, both)), stop.signal).catch(() => {})
  const left = new AbortController()
  void [ask("a"), ask("b"), ask("c", left), ask("d"), ask("e")]
  left.abort()
  await settled()
  expect([...ends.keys()]).toEqual(["a", "b"])
  ends.get("b")![1](new Error("refused"))
  await settled()
  expect([...ends.keys()]).toEqual(["a", "b", "d"])
  for (const name of "ade") {
    ends.get(name)![0]()
    await settled()
  }
  void [ask("f"), ask("g"), ask("h")]
  await settled()
  expect([...ends.keys()].join("")).toBe("abdefg")
})
