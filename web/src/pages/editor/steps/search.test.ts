import { expect, test } from "vitest"
import { isTypo, search } from "./search"
import { hintsFor } from "./searchHints"

const ITEMS = [
  { name: "http", words: ["api", "email"], does: "Sends a request." },
  { name: "condition", words: ["if", "branch"], does: "Goes one of two ways." },
  { name: "switch", words: ["case", "else if", "branch"], does: "Goes one of several ways." },
  { name: "while_loop", words: ["loop"], does: "Runs steps again." },
  { name: "for_each", words: ["loop"], does: "Runs steps for each element." },
  { name: "format", words: ["write", "csv"], does: "Writes values." },
  { name: "parse", words: ["csv", "read"], does: "Reads a text or a file." },
  { name: "send_mail", words: ["python"], does: "", user: true },
]
const names = (text: string) => search(ITEMS, text).map(({ name }) => name)

test.each([
  ["if", ["condition"]],
  ["  For_Each ", ["for_each"]],
  ["for", ["for_each", "format"]],
  ["branches", ["condition", "switch"]],
  ["email", ["send_mail", "http"]],
  ["read a csv file", ["parse", "format"]],
  ["request", ["http"]],
  ["conditoin", ["condition"]],
  ["swich", ["switch"]],
  ["zebra", []],
  ["(*", []],
])("%j finds %j", (text, found) => expect(names(text)).toEqual(found))

test("without a text all are there, in their order", () => expect(search(ITEMS, " ")).toBe(ITEMS))

test("fuzzy matches are omitted when there is a confident match", () => {
  const items = ["port", "sort"].map((name) => ({ name, words: [], does: "" }))
  expect(search(items, "sort")).toEqual([items[1]])
})

test("a typo is one slip in a word of some length", () => {
  for (const typed of ["dealy", "dela", "dellay", "deley"]) expect(isTypo(typed, "delay")).toBe(true)
  expect([isTypo("daily", "delay"), isTypo("mop", "map")]).toEqual([false, false])
})

test("searching for a feature that is not a step gives a hint", () => {
  expect(hintsFor("cron")[0].link?.target).toBe("#/triggers?new=1")
  expect(hintsFor("webhok")[0].how).toContain("webhook")
  expect(hintsFor("send an sms")[0].how).toContain("`http`")
  for (const text of ["", "s", "sort", "filter", "set", "http", "for each"])
    expect(hintsFor(text)).toEqual([])
})

test("the package that is named goes before another's step of that name", () => {
  const steps = ["postgres.command", "redis.execute"].map((name) => ({
    name,
    words: [],
    does: "",
    user: true,
  }))
  expect(search(steps, "redis command")[0]?.name).toBe("redis.execute")
})
