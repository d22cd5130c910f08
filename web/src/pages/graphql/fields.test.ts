import { buildSchema, parse, validate } from "graphql"
import { expect, test } from "vitest"
import { draftFor, entriesOf, searchSchema } from "./fields"

const schema = buildSchema(`
  enum Color { RED }
  type Letter { id: ID!, "Of a dead letter." reason: String, text(width: Int!): String, old: Int @deprecated }
  type PageInfo { endCursor: String }
  type Letters { nodes: [Letter!]!, pageInfo: PageInfo! }
  type Box { deadLetters: Letters }
  type Query { deadLetters(color: Color!, first: Int! = 5): Letters, box: Box, count: Int }
`)

test("a search lists root fields first, and matches in descriptions last", () => {
  const found = (words: string) => searchSchema(schema, words).map(({ owner, name }) => `${owner}.${name}`)
  expect(found("dead letter")).toEqual(["Query.deadLetters", "Box.deadLetters", "Letter.reason"])
  expect(found("Letter.id")).toEqual(["Letter.id"])
})

test("the first document for a field is valid, and has what it needs as variables", () => {
  const drafts = entriesOf(schema.getQueryType()!).map((entry) => draftFor("query", entry))
  expect(drafts.flatMap(({ text }) => validate(schema, parse(text)))).toEqual([])
  expect(drafts[0].text.replace(/\s+/g, " ")).toContain("(color: $color) { nodes { id reason } pageInfo {")
  expect(JSON.parse(drafts[0].variables)).toEqual({ color: "RED" })
})
