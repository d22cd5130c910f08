import { expect, test } from "vitest"
import { messageHandlersOf } from "./handlers"

const handlerWith = (schema: unknown, $defs = {}) =>
  messageHandlersOf({
    types: { handlers: { h: { kind: "update", parameter: "to" } }, signals: { h: schema }, $defs },
  })[0]
const orNull = (schema: unknown) => ({ anyOf: [schema, { type: ["null"] }] })

test.each([
  [
    { type: ["string", "number"], format: "decimal" },
    { type: "string", required: true },
  ],
  [orNull({ type: ["integer"] }), { type: "number", required: false }],
  [{ enum: ["a", null] }, { choices: ["a"], required: false }],
  [{ anyOf: [{ type: ["string"] }, { type: ["integer"] }] }, { type: undefined, required: true }],
  [undefined, { type: undefined, required: false }],
  [{ $ref: "#/$defs/Loop" }, { type: undefined }],
])("%j gets the field %j", (schema, expected) => {
  expect(handlerWith(schema, { Loop: orNull({ $ref: "#/$defs/Loop" }) }).declaration).toMatchObject(expected)
})

test("the partial schema of a Pydantic model gets no fields", () => {
  expect(handlerWith({ properties: { price: { format: "exact" } } }).fields).toBeUndefined()
})
