import { expect, test } from "vitest"
import type { Table } from "./shapes"
import { offersAt, parametersOf, valueOf } from "./statements"

test("parameters are found once, and not in texts, names or comments", () => {
  const sql = `select $Shop, '$no''$no', "$no", $$ $no $$, $t$ $no $t$, a$no -- $no
    /* $no */ from executions where x = $shop and y > $größe`
  expect(parametersOf(sql)).toEqual(["shop", "größe"])
})

test("a value is JSON, or else the text as it is", () => {
  expect(["7", '"7"', "007", "berlin", "[1, 2]", "{}", ""].map(valueOf)).toEqual([
    7,
    "7",
    "007",
    "berlin",
    [1, 2],
    "{}",
    "",
  ])
})

const table = (name: string, ...names: string[]): Table => ({
  name,
  about: "",
  columns: names.map((name) => ({ name, type: "", about: "" })),
})
const TABLES = [table("executions", "status", "started_by", "origin"), table("steps", "status", "step")]

/** At the `|`. */
const offered = (sql: string, isAsked = false) =>
  offersAt(sql.replace("|", ""), sql.indexOf("|"), TABLES, isAsked)
    ?.options.map(({ label }) => label)
    .join()

test("tables are offered behind FROM, and else the columns of those that are named", () => {
  expect(offered("select * FROM st|")).toBe("steps")
  expect(offered("select st| from steps")).toBe("status,step")
  expect(offered("select st|")).toBe("status,started_by,step")
  expect(offered("select steps.| from steps, executions")).toBe("status,step")
  expect(offered("select | from executions", true)).toBe("status,started_by,origin")
})

test("nothing is offered where Enter is meant to begin a line", () => {
  for (const sql of [
    "where a or|",
    "from steps|",
    "count(*) s|",
    "select 1 as st|",
    "select 'st|",
    "-- st|",
    "select $st|",
  ])
    expect(offered(sql), sql).toBeUndefined()
})
