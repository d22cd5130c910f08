import { expect, test } from "vitest"
import { appearanceOf, type Integration } from "../../../packages/integrations"
import type { StepType } from "./catalogue"
import { findMissingIntegrations, withIntegrationKeywords } from "./integrationSearch"
import { search } from "./search"

const BUNDLED = ["javascript", "mail", "postgres", "slack", "sqlite"].map(
  (name) => ({ name, package: `thaiyyal-${name}`, ...appearanceOf(`thaiyyal-${name}`) }) as Integration,
)
const step = (name: string, from?: string) =>
  ({ name, words: [] as string[], does: "", package: from }) as StepType
const offered = (text: string, ...types: StepType[]) =>
  findMissingIntegrations(BUNDLED, [step("sort"), ...types], text).map(({ name }) => name)

test.each([
  ["slack", ["slack"]],
  ["slakc", ["slack"]],
  ["code", ["javascript"]],
  ["send an email", ["mail"]],
  ["database", ["postgres", "sqlite"]],
  ["sort", []],
  ["s", []],
])("%j offers %j", (text, names) => expect(offered(text)).toEqual(names))

test("once an integration is installed, the same search finds its steps instead", () => {
  const run = step("javascript.run", "thaiyyal-javascript")
  expect(offered("code", run)).toEqual([])
  expect(search(withIntegrationKeywords([step("sort"), run]), "code")[0].name).toBe(run.name)
})
