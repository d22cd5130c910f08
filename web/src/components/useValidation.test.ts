import { expect, test } from "vitest"
import { toValidationIssue } from "./useValidation"

const definition = { nodes: [{ id: "a" }, { id: "b" }], edges: [{ source: "b", target: "c" }] }

test("a problem is reported at its step and field", () => {
  const at = (path: string) => toValidationIssue({ path, message: "no" }, definition)
  expect(at("nodes[1].data.url")).toEqual({ step: "b", field: "url", path: "data.url", message: "no" })
  expect(at("nodes[1].data.cases[1].when")).toMatchObject({ field: "cases", path: "data.cases[1].when" })
  expect(at("nodes[1].policy.queue")).toMatchObject({ step: "b", field: "", path: "policy.queue" })
  expect(at("nodes[0].id")).toMatchObject({ step: "a", field: "" })
  expect(at("edges[0].target")).toMatchObject({ step: "b", message: "outgoing edge: no" })
  expect(at("inputs.x")).toMatchObject({ step: "", field: "inputs.x" })
})
