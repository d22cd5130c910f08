/** The filter bar that selects the workflow, version, period and type of comparison. */

import { type ReactNode, useId } from "react"
import { pluralize } from "../../format"
import { go, updateQueryParams, useRoute } from "../../route"
import type { Insight } from "./Analytics"
import { useSql } from "./queries"
import { toDateTimeInput, isImportedLog, lastTwoMonths, NO_PERIOD, type AnalyticsScope } from "./scope"
import type { WorkflowActivity } from "./types"

type Option = [value: string, title: string]

const PERIOD_OPTIONS: Option[] = [
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["30d", "Last 30 days"],
  ["90d", "Last 90 days"],
  ["365d", "Last 365 days"],
]
const ANOMALY_PERIOD_COUNT = 4 // anomaly detection covers at most 31 days
const BETWEEN = "between"
const WEEK_MS = 7 * 86_400_000
const VERSIONS_SQL = `select version, count(*) from executions where workflow = $workflow and kind = 'run'
  and version is not null group by version order by version desc`

export function AnalyticsFilters({
  tab,
  scope,
  all,
}: {
  tab: Insight
  scope: AnalyticsScope
  all: WorkflowActivity[]
}) {
  const { query } = useRoute()
  const { workflow = "" } = scope
  const { data } = useSql(workflow && !isImportedLog(workflow) ? VERSIONS_SQL : undefined, { workflow })
  const versions = (data?.rows ?? []).map(([version, n]): Option => [
    `${version}`,
    `${version} (${pluralize(Number(n), "execution")})`,
  ])
  const by = tab === "comparison" ? (["versions", "periods"].find((one) => query.get(one)) ?? "") : ""
  const [a = "", b = ""] = query.get(by)?.split(",") ?? []
  const names = all
    .map((one) => one.workflow)
    .sort((x, y) => +isImportedLog(x) - +isImportedLog(y) || x.localeCompare(y))
  const choose = (next: string) => {
    const period = isImportedLog(next) === isImportedLog(workflow) ? scope : {}
    go(["analytics"], { tab, ...period, workflow: next, version: undefined }, { replace: true })
  }
  const pair = (...two: string[]) => updateQueryParams({ versions: two.join() })
  const compare = (next: string) =>
    updateQueryParams({
      versions: next === "versions" ? `${versions[1][0]},${versions[0][0]}` : undefined,
      periods: next === "periods" ? lastTwoMonths(new Date()) : undefined,
    })
  return (
    <div className="filters choice">
      <FilterSelect
        label="Workflow"
        value={workflow}
        onPick={choose}
        options={[
          ...(tab === "anomalies" ? [["", "All workflows"] as Option] : []),
          ...names.map((name): Option => [name, name]),
        ]}
      />
      {tab === "comparison" && (
        <FilterSelect
          label="Compare"
          value={by}
          onPick={compare}
          options={[
            ["", "With the previous period"],
            ["periods", "Two periods"],
            ...(versions.length > 1 ? [["versions", "Two versions"] as Option] : []),
          ]}
        />
      )}
      {by === "versions" ? (
        <>
          <FilterSelect
            label="First"
            value={a}
            options={versions}
            onPick={(one) => pair(one, one === b ? a : b)}
          />
          <FilterSelect
            label="Second"
            value={b}
            options={versions}
            onPick={(one) => pair(one === a ? b : a, one)}
          />
        </>
      ) : (
        (versions.length > 1 || scope.version) && (
          <FilterSelect
            label="Version"
            value={scope.version ?? ""}
            options={[["", "All"], ...versions]}
            onPick={(version) => updateQueryParams({ version })}
          />
        )
      )}
      {by === "periods" ? (
        <FilterForm
          key={`${a},${b}`}
          onSend={(first, second) => updateQueryParams({ periods: `${first},${second}` })}
        >
          <FilterInput label="First" required defaultValue={a} />
          <FilterInput label="Second" required defaultValue={b} />
        </FilterForm>
      ) : (
        <PeriodFilter
          scope={scope}
          whole={isImportedLog(workflow) ? "Entire log" : by === "versions" ? "All time" : ""}
          lasts={tab === "anomalies" ? PERIOD_OPTIONS.slice(0, ANOMALY_PERIOD_COUNT) : PERIOD_OPTIONS}
        />
      )}
      {by === "periods" && (
        <small>Examples (UTC): 2026-11, 2026-W48, 2026-11-03, 2026-11-01..2026-11-07</small>
      )}
    </div>
  )
}

/** Selects the period. Pass `whole` as the label of the default option if that is all time, rather than seven days. */
function PeriodFilter({ scope, whole, lasts }: { scope: AnalyticsScope; whole: string; lasts: Option[] }) {
  const { last, since, until } = scope
  const isBetween = !!since || (!!until && !last)
  const pick = (next: string) =>
    updateQueryParams(
      next === BETWEEN
        ? { ...NO_PERIOD, since: new Date(Date.now() - WEEK_MS).toISOString().slice(0, 10) }
        : { ...NO_PERIOD, last: next },
    )
  return (
    <>
      <FilterSelect
        label="Period"
        value={isBetween ? BETWEEN : (last ?? (whole ? "" : "7d"))}
        options={[...(whole ? [["", whole] as Option] : []), ...lasts, [BETWEEN, "Custom range"]]}
        onPick={pick}
      />
      {(since || until) && (
        <FilterForm
          key={`${since} ${until}`}
          onSend={(from, to) => updateQueryParams({ since: from, until: to, last: from ? undefined : last })}
        >
          <FilterInput
            label="Since (UTC)"
            type="datetime-local"
            max={LATEST}
            defaultValue={toDateTimeInput(since)}
          />
          <FilterInput
            label="Until (UTC)"
            type="datetime-local"
            max={LATEST}
            defaultValue={toDateTimeInput(until)}
          />
        </FilterForm>
      )}
    </>
  )
}

const LATEST = "9999-12-31T23:59"

interface FilterSelectProps {
  label: string
  value: string
  options: Option[]
  onPick: (value: string) => void
}

export function FilterSelect({ label, value, options, onPick }: FilterSelectProps) {
  const id = useId()
  return (
    <span className="picked">
      <label htmlFor={id}>{label}</label>
      <select id={id} value={value} onChange={({ target }) => onPick(target.value)}>
        {!options.some(([known]) => known === value) && <option value={value}>{value}</option>}
        {options.map(([option, title]) => (
          <option key={option} value={option}>
            {title}
          </option>
        ))}
      </select>
    </span>
  )
}

export function FilterInput({ label, ...input }: { label: string } & React.ComponentProps<"input">) {
  const id = useId()
  return (
    <span className="picked">
      <label htmlFor={id}>{label}</label>
      <input id={id} autoComplete="off" spellCheck={false} {...input} />
    </span>
  )
}

/** A form that applies its filters only on submit, so that a half-typed date does not start a query. */
export function FilterForm({
  onSend,
  children,
}: {
  onSend: (...texts: string[]) => void
  children: ReactNode
}) {
  return (
    <form
      className="filters"
      onSubmit={(event) => {
        event.preventDefault()
        onSend(...[...event.currentTarget.querySelectorAll("input")].map(({ value }) => value.trim()))
      }}
    >
      {children}
      <button>Apply</button>
    </form>
  )
}
