/** One panel of a dashboard, with its own answer or error. Rows that do not fit its form are a table. */

import { Fact, Fold } from "../../parts/basics"
import { href } from "../../route"
import { useSql } from "./asking"
import { Lines, Strip } from "./Chart"
import { Answer, Figures } from "./parts"
import { BARS_MAX, barsOf, cellText, figureText, LINES_MAX, plotOf } from "./plotting"
import { Result } from "./Result"
import type { Panel, Rows } from "./shapes"
import { parametersOf, paramsOf } from "./statements"

export const FORMS: Record<Panel["show"], string> = {
  table: "any rows",
  bars: `up to ${BARS_MAX} rows of a name and a number that is not negative`,
  lines: `a column for across, and up to ${LINES_MAX} of numbers; or across, the name of the line, and a number`,
  number: "one row",
}

interface PanelCardProps {
  panel: Panel
  /** Undefined: its saved query is not known. */
  sql: string | undefined
  valueOf: (parameter: string) => string
}

export function PanelCard({ panel: { title, query, show }, sql, valueOf }: PanelCardProps) {
  const lacking = parametersOf(sql ?? "").filter((name) => !valueOf(name))
  const asked = useSql(lacking.length ? undefined : sql, paramsOf(sql ?? "", valueOf))
  return (
    <article className={`card as-${show}`} aria-label={title}>
      <header>
        <h2>{title}</h2>
        {query && <a href={href(["analytics"], { tab: "sql", query })}>{query}</a>}
      </header>
      {sql === undefined && (
        <p className="bad">The saved query {query} is not known here: refresh the page.</p>
      )}
      {lacking.length > 0 && (
        <p className="hint">It needs a value for {lacking.map((name) => `$${name}`).join(", ")}, above.</p>
      )}
      <Answer to={asked}>{(answer) => <Shown title={title || "Panel"} show={show} of={answer} />}</Answer>
    </article>
  )
}

const axisText = (value: number | null) =>
  value!.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 })

function Shown({ title, show, of }: { title: string; show: Panel["show"]; of: Rows }) {
  const { columns, rows } = of
  if (!rows.length) return <p className="hint">No rows</p>
  const table = <Result label={`Rows of ${title}`} of={of} />
  if (show === "number" && rows.length === 1)
    return (
      <dl className="facts in-short">
        {rows[0].map((value, place) => (
          <Fact key={place} name={columns[place].name}>
            <span title={cellText(value)}>{figureText(value)}</span>
          </Fact>
        ))}
      </dl>
    )
  const bars = show === "bars" && barsOf(of)
  if (bars)
    return (
      <Figures
        label={`Bars of ${title}`}
        head={[`<${columns[0].name}`, ` ${columns[1].name}`, "<In proportion"]}
      >
        {bars.map(({ name, text, share }, place) => (
          <tr key={place}>
            <th scope="row">{name}</th>
            <td>{text}</td>
            <td className="drawn">
              <Strip parts={[["of-all", share]]} />
            </td>
          </tr>
        ))}
      </Figures>
    )
  const plot = show === "lines" && plotOf(of)
  if (plot)
    return (
      <>
        <Lines label={`${title}; its numbers are below`} plot={plot} format={axisText} />
        <Fold title="As numbers">{table}</Fold>
      </>
    )
  return (
    <>
      {table}
      {show !== "table" && (
        <small>
          This is a table, since the form <code>{show}</code> takes {FORMS[show]}.
        </small>
      )}
    </>
  )
}
