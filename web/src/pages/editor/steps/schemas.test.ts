import { expect, test } from "vitest"
import type { Json } from "../../../api"
import type { Schema } from "../fields/SchemaForm"
import { schemaOfStep } from "./schemas"

const SCHEMAS: Record<string, Schema> = {
  "level2.task": { properties: { step: {}, args: { type: "object" } } },
  "level2.http": { properties: { url: {} } },
  "level2.resize": { "x-open": false, properties: { image: { "x-input": true }, width: {} } },
}
const formOf = (type: string, data: Record<string, Json>, hasInput: boolean) =>
  schemaOfStep(SCHEMAS, 2, { id: "a", type, data }, hasInput).properties!

test("the first parameter is a field unless an edge brings it, and what was typed there stays in sight", () => {
  expect(Object.keys(formOf("resize", {}, false))).toEqual(["image", "width"])
  expect(Object.keys(formOf("resize", {}, true))).toEqual(["width"])
  expect(formOf("resize", { image: "x" }, true).image.description).toContain("Not used")
})

test("a task has the parameters of its function as args", () => {
  expect(Object.keys(formOf("task", { step: "resize" }, true).args.properties!)).toEqual(["width"])
  const others: Record<string, Json>[] = [
    { step: "http" },
    { step: "none" },
    { step: "resize", args: "{{ input }}" },
  ]
  for (const data of others) expect(formOf("task", data, true).args).toEqual({ type: "object" })
})
