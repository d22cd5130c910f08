import { expect, test } from "vitest"
import { characterAt, expressionsIn, toElementPath, insertionFor, pathText, type Syntax } from "./paths"

/** Return the text after a value is dropped at the `|`. */
function dropInto(withCursor: string, syntax: Syntax, path = "input.a") {
  const text = withCursor.replace("|", "")
  const { from, to, insert } = insertionFor(
    text,
    syntax,
    withCursor.indexOf("|"),
    withCursor.indexOf("|"),
    path,
  )
  return text.slice(0, from) + insert + text.slice(to)
}

test("names that need brackets get them", () => {
  expect(pathText(["input", "customer", "first name"])).toBe('input.customer["first name"]')
  expect(pathText(["node", "my-step", 0, "größe", "1", 'a"b'])).toBe(
    'node["my-step"][0]["größe"]["1"]["a\\"b"]',
  )
  expect(pathText(["input", "it's"], 2, "'")).toBe("input['it\\'s']")
})

test("level 1 has dots in their place", () => {
  expect(pathText(["node", "my-step", "rows", 0, 1], 1)).toBe("node.my-step.rows[0].[1]")
  expect(pathText(["input", 0, "a"], 1)).toBe("input.[0].a")
  expect(pathText(["node", "list", 2], 1)).toBe("node.list.[2]")
})

test("a template ends after the objects and strings in it", () => {
  const text = `a {{ {b: {c: "}}"}} }} d {{ e`
  const found = expressionsIn(text, "template").map(({ from, to, isClosed }) => [
    text.slice(from, to),
    isClosed,
  ])
  expect(found).toEqual([
    [` {b: {c: "}}"}} `, true],
    [" e", false],
  ])
})

test("a value gets braces unless it is dropped inside a pair", () => {
  expect(dropInto("Dear |!", "template")).toBe("Dear {{ input.a }}!")
  expect(dropInto("{{ 1 + | }}", "template")).toBe("{{ 1 + input.a }}")
  expect(dropInto("{{|}}", "template")).toBe("{{ input.a }}")
  expect(dropInto("{{ x }}|", "template")).toBe("{{ x }}{{ input.a }}")
  expect(dropInto("x and|", "expression")).toBe("x and input.a")
})

test("a drop between two braces leaves the pair whole", () => {
  expect(dropInto("{{ x }|}", "template")).toBe("{{ x }}{{ input.a }}")
  expect(dropInto("{|{ + 1 }}", "template")).toBe("{{ input.a + 1 }}")
})

test("JSON stays JSON by a drop", () => {
  expect(JSON.parse(dropInto('{"a": |}', "json"))).toEqual({ a: "{{ input.a }}" })
  expect(JSON.parse(dropInto('{"a": "x |"}', "json", 'input["b c"]'))).toEqual({ a: 'x {{ input["b c"] }}' })
})

test("the character at fault is counted in code points", () => {
  const text = '"😀😀" + 😀 '
  expect(text.slice(...characterAt(text, 5)!)).toBe("+")
  expect(text.slice(...characterAt(text, 99)!)).toBe("😀")
  expect(characterAt(" ", 0)).toBeUndefined()
})

test("in an array step a field of any element is the item's", () => {
  const names = { input: { filtered: [{ x: 1 }, { x: 2 }], output_count: 2 } }
  expect(toElementPath(["input", "filtered", 1, "x"], names, "some")).toEqual(["item", "x"])
  expect(toElementPath(["input", "filtered"], names, "some")).toEqual(["items"])
  expect(toElementPath(["input", "output_count"], names, "some")).toEqual(["node", "some", "output_count"])
  expect(toElementPath(["input", 0], { input: [1] }, "some")).toEqual(["item"])
  expect(toElementPath(["item", "x"], { ...names, loop: {} }, "some")).toEqual(["loop", "item", "x"])
})
