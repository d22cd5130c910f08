import { expect, test } from "vitest"
import type { Package } from "../../../packages/api"
import { appearanceOf, type Integration } from "../../../packages/integrations"
import { galleryEntries, matchesSearch } from "./galleryEntries"

const EMPTY = { summary: "", steps: [], triggers: [], connections: [] }
const bundled = (name: string, version = "2.10.0"): Integration => {
  const packageName = `thaiyyal-${name}`
  return { ...EMPTY, ...appearanceOf(packageName), name, package: packageName, version }
}
const installed = (name: string, version: string, newest = true) =>
  ({ ...EMPTY, name, version, newest }) as unknown as Package

test.each([
  ["2.9.0", true],
  ["2.10.0", false],
  ["3.0.0", false],
])("with %s installed, an update to 2.10.0 is offered: %s", (version, isOffered) => {
  const packages = [installed("thaiyyal-slack", version), installed("thaiyyal-slack", "1.0.0", false)]
  const [entry, ...others] = galleryEntries([bundled("slack")], packages)
  expect([entry.installed?.version, !!entry.available, others]).toEqual([version, isOffered, []])
})

test.each([
  ["", ["acme", "Email", "JavaScript", "LLM"]],
  [" Code ", ["JavaScript"]],
  ["ai", ["LLM"]],
  ["smtp mail", ["Email"]],
  ["acme", ["acme"]],
  ["(*", []],
])("searching for %j finds %j", (text, titles) => {
  const entries = galleryEntries(
    ["mail", "llm", "javascript"].map((name) => bundled(name)),
    [installed("acme", "1")],
  )
  expect(entries.filter((entry) => matchesSearch(entry, text)).map(({ title }) => title)).toEqual(titles)
})
