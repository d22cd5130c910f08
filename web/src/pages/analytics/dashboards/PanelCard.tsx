/** A dashboard panel with its own result or error. Rows that do not fit its chart type are shown as a table. */

import { Fact, Collapsible } from "../../../components/basics"
import { href } from "../../../route"
import { useSql } from "../queries"
import { LineChart, ProportionBar } from "../Chart"
import { AnalyticsResult, StatsTable } from "../components"
import { BARS_MAX, barsOf, cellText, formatMetric, LINES_MAX, plotOf } from "../chartData"
import { ResultTable } from "../ResultTable"
import type { Panel, ResultSet } from "../types"
import { findParameterNames, buildParams } from "../sql/syntax"

export const PANEL_REQUIREMENTS: Record<Panel["show"], string> = {
  table: "at least one column",
  bars: `up to ${BARS_MAX} rows, each with a name and a non-negative number`,
  lines: `an x-axis column, followed by either up to ${LINES_MAX} numeric columns or a series name and a number`,
  number: "one row",
}

interface PanelCardProps {
  panel: Panel
  /** The panel's SQL, or undefined if its saved query was not found. */
  sql: string | undefined
  valueOf: (parameter: string) => string
}

export function PanelCard({ panel: { title, query, show }, sql, valueOf }: PanelCardProps) {
  const missing = findParameterNames(sql ?? "").filter((name) => !valueOf(name))
  const request = useSql(missing.length ? undefined : sql, buildParams(sql ?? "", valueOf))
  return (
    <article className={`card as-${show}`} aria-label={title}>
      <header>
        <h2>{title}</h2>
        {query && <a href={href(["analytics"], { tab: "sql", query })}>{query}</a>}
      </header>
      {sql === undefined && <p className="bad">The saved query {query} was not found. Refresh the page.</p>}
      {missing.length > 0 && (
        <p className="hint">Enter a value for {missing.map((name) => `$${name}`).join(", ")} above.</p>
      )}
      <AnalyticsResult to={request}>
        {(response) => <PanelContent title={title || "Panel"} show={show} of={response} />}
      </AnalyticsResult>
    </article>
  )
}

const axisText = (value: number | null) =>
  value!.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 })

function PanelContent({ title, show, of }: { title: string; show: Panel["show"]; of: ResultSet }) {
  const { columns, rows } = of
  if (!rows.length) return <p className="hint">No rows</p>
  const table = <ResultTable label={`Rows of ${title}`} of={of} />
  if (show === "number" && rows.length === 1)
    return (
      <dl className="facts in-short">
        {rows[0].map((value, place) => (
          <Fact key={place} name={columns[place].name}>
            <span title={cellText(value)}>{formatMetric(value)}</span>
          </Fact>
        ))}
      </dl>
    )
  const bars = show === "bars" && barsOf(of)
  if (bars)
    return (
      <StatsTable
        label={`Bars of ${title}`}
        head={[`<${columns[0].name}`, ` ${columns[1].name}`, "<Relative size"]}
      >
        {bars.map(({ name, text, share }, place) => (
          <tr key={place}>
            <th scope="row">{name}</th>
            <td>{text}</td>
            <td className="drawn">
              <ProportionBar parts={[["of-all", share]]} />
            </td>
          </tr>
        ))}
      </StatsTable>
    )
  const plot = show === "lines" && plotOf(of)
  if (plot)
    return (
      <>
        <LineChart label={`${title}. The data is in the table below.`} plot={plot} format={axisText} />
        <Collapsible title="View as table">{table}</Collapsible>
      </>
    )
  return (
    <>
      {table}
      {show !== "table" && (
        <small>Shown as a table, because this chart type requires {PANEL_REQUIREMENTS[show]}.</small>
      )}
    </>
  )
}
