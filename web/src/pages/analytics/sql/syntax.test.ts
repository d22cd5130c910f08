import { expect, test } from "vitest"
import type { TableSchema } from "../types"
import { completionsAt, findParameterNames, parseParameterValue } from "./syntax"

test("parameters are found once, and not in texts, names or comments", () => {
  const sql = `select $Shop, '$no''$no', "$no", $$ $no $$, $t$ $no $t$, a$no -- $no
    /* $no */ from executions where x = $shop and y > $größe`
  expect(findParameterNames(sql)).toEqual(["shop", "größe"])
})

test("a value is JSON, or else the text as it is", () => {
  expect(["7", '"7"', "007", "berlin", "[1, 2]", "{}", ""].map(parseParameterValue)).toEqual([
    7,
    "7",
    "007",
    "berlin",
    [1, 2],
    "{}",
    "",
  ])
})

const table = (name: string, ...names: string[]): TableSchema => ({
  name,
  about: "",
  columns: names.map((name) => ({ name, type: "", about: "" })),
})
const TABLES = [table("executions", "status", "started_by", "origin"), table("steps", "status", "step")]

/** Return the completions for a cursor at the `|`. */
const complete = (sql: string, isExplicit = false) =>
  completionsAt(sql.replace("|", ""), sql.indexOf("|"), TABLES, isExplicit)
    ?.options.map(({ label }) => label)
    .join()

test("tables are offered after FROM, and columns of the named tables elsewhere", () => {
  expect(complete("select * FROM st|")).toBe("steps")
  expect(complete("select st| from steps")).toBe("status,step")
  expect(complete("select st|")).toBe("status,started_by,step")
  expect(complete("select steps.| from steps, executions")).toBe("status,step")
  expect(complete("select | from executions", true)).toBe("status,started_by,origin")
})

test("nothing is offered where Enter should start a new line", () => {
  for (const sql of [
    "where a or|",
    "from steps|",
    "count(*) s|",
    "select 1 as st|",
    "select 'st|",
    "-- st|",
    "select $st|",
  ])
    expect(complete(sql), sql).toBeUndefined()
})
