/** Tables for a cost report. Amounts use the node's rounding, so that the lines add up to the total. */

import { count } from "../../format"
import { ExecutionId } from "../../components/basics"
import { href, updateQueryParams, useRoute } from "../../route"
import { useSession } from "../../session"
import { ProportionBar } from "../analytics/Chart"
import { shareText } from "../analytics/format"
import { StatsTable } from "../analytics/components"
import { decimalPlaces, moneyText, fractionOf, sumText } from "./money"
import type { CostLine, CostReport } from "./types"

const LINES_MAX = "1000"
const UNNAMED = "unnamed"
const LINE_HINTS: Partial<Record<CostLine["what"], string>> = {
  idle: "(node capacity that no step used)",
  not_in_tables: "(mostly executions that are still running)",
}

/** Return the key of a line's chart series. A workflow has the same key on every day. */
export const seriesKey = ({ what, tenant, workflow_id }: CostLine) =>
  what === "used" ? JSON.stringify([tenant, workflow_id]) : what

/** Return the CSS color class of a line. `charted` lists the keys of the workflows that have their own color. */
export const colorClassOf = (line: CostLine, charted: string[]) =>
  `cost-${line.what === "idle" ? "idle" : charted.includes(seriesKey(line)) ? charted.indexOf(seriesKey(line)) : "rest"}`

export function lineLabel(line: CostLine): string {
  switch (line.what) {
    case "used":
      return line.execution_id ?? line.step ?? line.tag ?? ((line.workflow_id ?? line.tenant) || UNNAMED)
    case "rest":
      return `${count(line.count ?? 0)} more`
    case "untagged":
      return "without this tag"
    case "not_in_tables":
      return "not itemized"
    case "idle":
      return "idle"
  }
}

export function CostTable({
  report,
  charted,
  isOfSeveral,
}: {
  report: CostReport
  charted: string[]
  isOfSeveral: boolean
}) {
  const { query } = useRoute()
  const { lines, total, currency } = report
  const [way, tag] = report.by.split(/:(.*)/s)
  const hasWorkflow = way === "step" || way === "execution"
  const hasTenant = isOfSeveral && (hasWorkflow || way === "workflow")
  const name = tag ? `Tag ${tag}` : way.replace(/^./, (first) => first.toUpperCase())
  const extraColumns = [...(hasWorkflow ? ["<Workflow"] : []), ...(hasTenant ? ["<Tenant"] : [])]
  return (
    <>
      <StatsTable label={`Cost by ${way}`} head={[`<${name}`, ...extraColumns, `${currency}`, "Share"]}>
        {lines.map((line, place) => {
          const [share, tone] = [fractionOf(line.amount, total.amount), colorClassOf(line, charted)]
          return (
            <tr key={place}>
              <th scope="row" colSpan={line.what === "used" ? 1 : 1 + extraColumns.length}>
                {way === "workflow" && <i className={`swatch ${tone}`} />} <LineName line={line} way={way} />
              </th>
              {line.what === "used" && hasWorkflow && (
                <td className="words">{line.workflow_id || UNNAMED}</td>
              )}
              {line.what === "used" && hasTenant && <td className="words">{line.tenant}</td>}
              <td>{moneyText(line.rounded)}</td>
              <td className="drawn">
                <span className="shared">
                  <ProportionBar
                    parts={[[line.what === "used" && !line.workflow_id ? "of-all" : tone, share ?? 0]]}
                  />
                  {shareText(share)}
                </span>
              </td>
            </tr>
          )
        })}
        <tr className="total">
          <th scope="row" colSpan={1 + extraColumns.length}>
            Total
          </th>
          <td>{moneyText(total.rounded)}</td>
          <td />
        </tr>
      </StatsTable>
      {lines.some(({ what }) => what === "rest") && query.get("limit") !== LINES_MAX && (
        <button className="more" onClick={() => updateQueryParams({ limit: LINES_MAX })}>
          Show up to {count(+LINES_MAX)} rows
        </button>
      )}
    </>
  )
}

/**
 * Shows a line's name as a drill-down link.
 *
 * A tenant links to its workflows, a workflow to its steps, and an execution of the current tenant to its page.
 */
function LineName({ line, way }: { line: CostLine; way: string }) {
  const { query } = useRoute()
  const { who } = useSession()
  const { what, tenant, workflow_id: workflow, execution_id: id } = line
  if (what !== "used")
    return (
      <>
        <em>{lineLabel(line)}</em> <small>{LINE_HINTS[what]}</small>
      </>
    )
  if (id) return <ExecutionId id={id} href={tenant === who.tenant ? href(["executions", id]) : undefined} />
  const by = way === "tenant" ? "workflow" : way === "workflow" && workflow ? "step" : ""
  const below = { ...Object.fromEntries(query), tenant: who.everywhere ? tenant : "", workflow, by }
  return by ? <a href={href(["cost"], below)}>{lineLabel(line)}</a> : lineLabel(line)
}

/** The cost per day, newest first, with separate columns for used and idle capacity. */
export function DailyCostTable({ report: { lines, total, currency } }: { report: CostReport }) {
  const parts = total.idle === null ? [] : ["used", "idle"]
  const sum = (some: CostLine[]) =>
    sumText(
      some.map(({ rounded }) => rounded),
      decimalPlaces(total.rounded),
    )
  const cells = (some: CostLine[]) =>
    parts.map((part) => <td key={part}>{sum(some.filter(({ what }) => what === part))}</td>)
  return (
    <StatsTable
      label="Cost by day"
      head={["<Day (UTC)", ...(parts.length ? ["Used", "Idle"] : []), `${currency}`]}
    >
      {[...new Set(lines.map(({ day }) => day))].reverse().map((day) => {
        const ofDay = lines.filter((line) => line.day === day)
        return (
          <tr key={day}>
            <th scope="row">{day}</th>
            {cells(ofDay)}
            <td>{sum(ofDay)}</td>
          </tr>
        )
      })}
      <tr className="total">
        <th scope="row">Total</th>
        {cells(lines)}
        <td>{moneyText(total.rounded)}</td>
      </tr>
    </StatsTable>
  )
}
