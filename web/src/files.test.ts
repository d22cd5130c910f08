import { expect, test } from "vitest"
import type { Json } from "./api"
import { checkSize, fileInfoOf, findNested } from "./files"
import { brief } from "./format"
import { isFile } from "./json"
import { FileAbbreviator } from "./components/fields/fileAbbreviator"

const PNG = "iVBORw0KGgoAAAANSUhEUg=="

test("a file is what the node takes for one, and an object that only looks similar is none", () => {
  const files: Json[] = [{ $bytes: "" }, { $bytes: PNG, type: "image/png" }, { $bytes: "YWI=", name: null }]
  const others: Json[] = [
    { $bytes: "YWI" },
    { $bytes: "Y I=" },
    { $bytes: PNG, size: 9 },
    { $bytes: PNG, name: 1 },
    [],
    "a",
  ]
  expect(files.filter(isFile)).toEqual(files)
  expect(others.filter(isFile)).toEqual([])
})

test("a file is shown with its name or a default for its type, and images are detected by their first bytes", () => {
  const summarize = (type: string, $bytes = "YWJjZA==", name?: string) => {
    const info = fileInfoOf({ $bytes, type, ...(name && { name }) })
    return [info.name, info.size, info.picture]
  }
  expect(summarize("text/html", PNG)).toEqual(["file.html", 16, "image/png"])
  expect(summarize("image/png")).toEqual(["file.png", 4, undefined])
  expect(summarize("image/svg+xml")).toEqual(["file.svg", 4, "image/svg+xml"])
  expect(summarize("text/plain; charset=latin-1")).toEqual(["file.txt", 4, undefined])
  expect(summarize("application/vnd.ms-excel", "YQ==", "März.xls")).toEqual(["März.xls", 1, undefined])
})

test("files are found at any depth, and summarized by name and size", () => {
  const file = { $bytes: PNG, name: "logo.png" }
  const value = { a: [1, file], b: { c: file }, d: null }
  expect(findNested(value, isFile)).toEqual([file, file])
  expect(findNested(value, isFile, 1)).toEqual([file])
  expect(brief(value, 30)).toBe('{"a":[1,"logo.png (16 B)"],"b…')
  expect(brief(file)).toBe("logo.png (16 B)")
})

test("a file that is too big is refused with both sizes, also where they are nearly the same", () => {
  expect(() => checkSize(70 * 2 ** 20)).toThrow(
    "its size is 70.0 MiB, and the limit for a value is 64.0 MiB.",
  )
  expect(() => checkSize(64 * 2 ** 20)).toThrow(
    "its size is 67,108,864 B, and the limit for a value is 67,107,840 B.",
  )
  checkSize(64 * 2 ** 20 - 1024)
})

test("long files are abbreviated, and restored when the text is parsed", () => {
  const long = (letter: string) => ({ $bytes: "AAAA".repeat(50) + letter.repeat(400), type: "image/png" })
  const value: Json = { a: long("B"), b: [long("C"), long("B")], c: { $bytes: PNG } }
  const files = new FileAbbreviator()
  const text = JSON.stringify(files.shorten(value))
  expect(text.length).toBeLessThan(300)
  expect(files.restore(JSON.parse(text))).toEqual(value)
  expect(files.findError(text)).toBe("")
  expect(new FileAbbreviator().findError(text)).toContain("a shortened file")
})
