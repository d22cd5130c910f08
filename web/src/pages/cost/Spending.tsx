/** Shows spending as a daily chart, and as a table with a selectable grouping. */

import { useState } from "react"
import { count, pluralize } from "../../format"
import { renderInlineCode, Empty, Fact, ProblemNote } from "../../components/basics"
import { updateQueryParams, useRoute, href } from "../../route"
import { usePermission, useSession } from "../../session"
import { useAnalyticsQuery } from "../analytics/queries"
import { ColumnChart } from "../analytics/Chart"
import { FilterInput, FilterSelect, FilterForm } from "../analytics/AnalyticsFilters"
import { minuteText, numberText, shareText } from "../analytics/format"
import { Freshness, DataGapWarning } from "../analytics/components"
import { CostFilters } from "./CostFilters"
import { DailyCostTable, seriesKey, CostTable, lineLabel, colorClassOf } from "./CostTable"
import { decimalPlaces, isZeroAmount, moneyText, fractionOf, sumText } from "./money"
import { NoPrices } from "./Prices"
import { costPath, daysOf, type CostScope } from "./scope"
import type { CostLine, CostReport } from "./types"

const SERIES_MAX = 5 // the number of workflows that get their own color
const GROUPINGS = ["workflow", "tenant", "day", "tag", "step", "execution"]

export function Spending({ scope, onPricesSet }: { scope: CostScope; onPricesSet: () => void }) {
  const { query } = useRoute()
  const { who } = useSession()
  const requestedGrouping = query.get("by") ?? ""
  const by =
    GROUPINGS.includes(requestedGrouping) || requestedGrouping.startsWith("tag:")
      ? requestedGrouping
      : "workflow"
  const [grouping, tag = ""] = by.split(/:(.*)/s)
  const lacksTag = grouping === "tag" && !tag
  const overviewPath = costPath("", { ...scope, tenant: undefined, workflow: undefined, by: "workflow" })
  const tablePath = costPath("", { ...scope, by, limit: query.get("limit") ?? "" })
  const all = useAnalyticsQuery<CostReport>(overviewPath)
  const days = useAnalyticsQuery<CostReport>(
    costPath("", { ...scope, by: "day,workflow", limit: `${SERIES_MAX}` }),
  )
  const own = useAnalyticsQuery<CostReport>(tablePath === overviewPath || lacksTag ? null : tablePath)
  const table = tablePath === overviewPath ? all : own
  if (all.data?.currency === null) return <NoPrices onSaved={onPricesSet} />
  const isOfSeveral = who.everywhere && !scope.tenant
  const charted = [...new Set(days.data?.lines.filter(({ what }) => what === "used").map(seriesKey))].sort()
  const groupings = GROUPINGS.filter((one) => one !== "tenant" || isOfSeveral || one === grouping)
  return (
    <>
      <CostFilters scope={scope} lines={all.data?.lines ?? []} />
      <ProblemNote problem={days.error} />
      {!days.data && !days.error && <CostLoadingNote />}
      {days.data && (
        <div className="answered" aria-busy={days.isBusy || table.isBusy}>
          <Totals report={table.data ?? days.data} />
          <MissingCostWarnings report={days.data} />
          {days.data.lines.length ? (
            <>
              <Chart report={days.data} charted={charted} />
              <section className="card" aria-label="Cost breakdown">
                <div className="filters choice">
                  <FilterSelect
                    label="Group by"
                    value={grouping}
                    options={groupings.map((one) => [one, one])}
                    onPick={(next) => updateQueryParams({ by: next, limit: undefined })}
                  />
                  {grouping === "tag" && (
                    <FilterForm key={tag} onSend={(name) => updateQueryParams({ by: `tag:${name}` })}>
                      <FilterInput label="Tag name" required placeholder="team" defaultValue={tag} />
                    </FilterForm>
                  )}
                </div>
                <ProblemNote problem={table.error} />
                {!table.data && table.isBusy && <CostLoadingNote />}
                {table.data?.tables && <DataGapWarning of={table.data.tables} />}
                {table.data &&
                  (grouping === "day" ? (
                    <DailyCostTable report={table.data} />
                  ) : (
                    <CostTable report={table.data} charted={charted} isOfSeveral={isOfSeveral} />
                  ))}
                {table.data?.tables && <Freshness of={table.data.tables} />}
              </section>
            </>
          ) : (
            <Empty title="No usage in this period">
              Usage is recorded when an attempt ends. Try a longer period.
            </Empty>
          )}
          <small className="freshness">
            {days.data.since} to {days.data.until}, as of {minuteText(days.data.as_of)} UTC
          </small>
        </div>
      )}
    </>
  )
}

export const CostLoadingNote = () => (
  <p className="hint" role="status">
    Loading…
  </p>
)

function Totals({ report: { total, currency, lines } }: { report: CostReport }) {
  const money = (amounts: string[]) => `${sumText(amounts, decimalPlaces(total.rounded))} ${currency}`
  const idle = lines.flatMap(({ what, rounded }) => (what === "idle" ? rounded : [])) // rounded as in the table
  const part = (name: string, amount: string, shown = [amount]) => (
    <Fact name={name}>
      {money(shown)}{" "}
      {!isZeroAmount(total.amount) && <small>{shareText(fractionOf(amount, total.amount))}</small>}
    </Fact>
  )
  return (
    <dl className="facts in-short">
      <Fact name="Total">{money([total.rounded])}</Fact>
      {total.idle !== null && part("Idle", total.idle, idle)}
      {!isZeroAmount(total.meters) && part("Meters", total.meters)}
      {!isZeroAmount(total.lost) && part("Lost attempts", total.lost)}
    </dl>
  )
}

const NAMED_MAX = 8

const abbreviateList = (names: string[]) =>
  names.slice(0, NAMED_MAX).join(", ") +
  (names.length > NAMED_MAX ? ` and ${count(names.length - NAMED_MAX)} more` : "")

/** Warns that the total may be too low, because prices are missing or old days are no longer retained. */
function MissingCostWarnings({ report: { unpriced, since, kept_since } }: { report: CostReport }) {
  const maySet = usePermission("cluster:admin")
  const nodes = unpriced.nodes.length
    ? unpriced.nodes.map(({ labels, hours }) => {
        const named = Object.entries(labels).map((label) => label.join("="))
        return `${named.join(" ") || "no labels"} (${numberText(hours)} h)`
      })
    : unpriced.classes.map((name) => (name ? `class=${name}` : "no class"))
  const meters = unpriced.meters.map(({ name, units }) => `\`${name}\` (${pluralize(units, "unit")})`)
  const lacking = [
    nodes.length && `nodes with ${abbreviateList(nodes)}`,
    meters.length && `the ${meters.length > 1 ? "meters" : "meter"} ${abbreviateList(meters)}`,
  ].filter(Boolean)
  return (
    <>
      {lacking.length > 0 && (
        <p className="note wait">
          These items have no price and are counted as 0: {renderInlineCode(lacking.join("; "))}.{" "}
          {maySet && <a href={href(["cost"], { tab: "prices" })}>Add prices</a>}
        </p>
      )}
      {since < kept_since && (
        <p className="note wait">Usage before {kept_since} is no longer retained and is counted as 0.</p>
      )}
    </>
  )
}

function Chart({ report, charted }: { report: CostReport; charted: string[] }) {
  const [hasIdle, setHasIdle] = useState(true)
  const { lines, currency, total } = report
  const days = daysOf(report)
  const layers = [...charted, "rest", "idle"].flatMap(
    (key) => lines.find((line) => seriesKey(line) === key) ?? [],
  )
  const shown = layers.filter(({ what }) => hasIdle || what !== "idle")
  const areSeveral = new Set(lines.map(({ tenant }) => tenant).filter(Boolean)).size > 1
  const seriesLabel = (line: CostLine) =>
    line.what === "rest"
      ? "others"
      : `${areSeveral && line.tenant ? `${line.tenant}: ` : ""}${lineLabel(line)}`
  const columns = days.map((day) => {
    const ofDay = shown.map((layer) =>
      lines.find((line) => line.day === day && seriesKey(line) === seriesKey(layer)),
    )
    const tooltipLines = ofDay.flatMap((line) =>
      line ? `${seriesLabel(line)}  ${moneyText(line.rounded)} ${currency}` : [],
    )
    return { title: [day, ...tooltipLines].join("\n"), values: ofDay.map((line) => +(line?.amount ?? 0)) }
  })
  return (
    <section className="card">
      <header>
        <h2>
          By day and workflow <small>in {currency}</small>
        </h2>
        {total.idle !== null && (
          <label className="line">
            <input type="checkbox" checked={hasIdle} onChange={({ target }) => setHasIdle(target.checked)} />
            Include idle capacity
          </label>
        )}
      </header>
      <ColumnChart
        label={`Daily cost from ${report.since} to ${report.until}. For the data, group the table by day.`}
        ends={[days[0], days.length > 1 ? days.at(-1)! : ""]}
        format={(value) => (value ?? 0).toLocaleString("en", { maximumSignificantDigits: 3 })}
        tones={shown.map((line) => colorClassOf(line, charted))}
        columns={columns}
      />
      <ul className="keyed">
        {shown.map((line) => (
          <li key={seriesKey(line)}>
            <i className={`swatch ${colorClassOf(line, charted)}`} /> {seriesLabel(line)}
          </li>
        ))}
      </ul>
    </section>
  )
}
