import { expect, test } from "vitest"
import type { Definition } from "../../api"
import { inputsOf, linesOf } from "./Fields"

test("a list has one text of each line, whatever its file has between them", () => {
  expect(linesOf("ann\r\ngroup:bosses\r\n\r\n")).toEqual(["ann", "group:bosses"])
  expect(linesOf("{{ inputs.approvers }}")).toBe("{{ inputs.approvers }}")
  expect(linesOf(" \n")).toBeUndefined()
})

test("an input of which only the name is given is one", () => {
  const inputs = { amount: null } as unknown as Definition["inputs"]
  expect(inputsOf({ inputs })).toEqual([["amount", {}]])
})
