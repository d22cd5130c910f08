import { expect, test } from "vitest"
import { parseRedirectParams, describeRefusal } from "./login"

test("the issuer's callback parameters are found, and a page's own URL is not mistaken for them", () => {
  const added = { code: "c/1", state: "s" }
  expect(parseRedirectParams({ hash: "#code=c%2F1&state=s", search: "" })).toEqual(added)
  expect(parseRedirectParams({ hash: "", search: "?code=c%2F1&state=s" })).toEqual(added)
  expect(parseRedirectParams({ hash: "#/executions?state=failed", search: "" })).toBeNull()
  expect(parseRedirectParams({ hash: "", search: "" })).toBeNull()
})

test("a refusal includes the issuer's error and description", () => {
  expect(describeRefusal({ error: "invalid_scope", error_description: "groups" })).toContain(
    "invalid_scope: groups",
  )
  expect(describeRefusal({ state: "s" })).not.toContain("undefined")
})
