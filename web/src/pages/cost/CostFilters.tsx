/** The filter bar that selects the period, tenant and workflow. */

import { updateQueryParams } from "../../route"
import { useSession } from "../../session"
import { FilterInput, FilterSelect, FilterForm } from "../analytics/AnalyticsFilters"
import { lastTwoMonths } from "../analytics/scope"
import { DAY_MS, dayText, NO_PERIOD, type CostScope } from "./scope"
import type { CostLine } from "./types"

type Option = [value: string, title: string]

const PERIOD_OPTIONS: Option[] = [
  ["1d", "Today"],
  ["7d", "Last 7 days"],
  ["30d", "Last 30 days"],
  ["60d", "Last 60 days"],
]
const BETWEEN = "between"
const LATEST = "9999-12-31"

export const optionsOf = (all: string, names: (string | undefined)[]): Option[] => [
  ["", all],
  ...[...new Set(names)].toSorted().flatMap((name): Option[] => (name ? [[name, name]] : [])),
]

/** Renders the filters. The options come from `lines`, the cost by workflow for the whole period. */
export function CostFilters({ scope, lines }: { scope: CostScope; lines: CostLine[] }) {
  const { who } = useSession()
  const { last, month, since, until, tenant = "", workflow = "" } = scope
  const [before, present] = lastTwoMonths(new Date()).split(",")
  const pick = (next: string) =>
    updateQueryParams({
      ...NO_PERIOD,
      ...(next === BETWEEN
        ? { since: dayText(Date.now() - 6 * DAY_MS) }
        : { [next.endsWith("d") ? "last" : "month"]: next }),
    })
  return (
    <div className="filters choice">
      <FilterSelect
        label="Period"
        value={since || until ? BETWEEN : (month ?? last ?? "30d")}
        options={[
          ...PERIOD_OPTIONS,
          [present, "This month"],
          [before, "Last month"],
          [BETWEEN, "Custom range"],
        ]}
        onPick={pick}
      />
      {(since || until) && (
        <FilterForm
          key={`${since} ${until}`}
          onSend={(from, to) => updateQueryParams({ ...NO_PERIOD, since: from, until: to })}
        >
          <FilterInput label="First day" type="date" required max={LATEST} defaultValue={since} />
          <FilterInput label="Last day" type="date" max={LATEST} defaultValue={until} />
        </FilterForm>
      )}
      {(who.everywhere || tenant) && (
        <FilterSelect
          label="Tenant"
          value={tenant}
          options={optionsOf(
            who.everywhere ? "All tenants" : who.tenant,
            who.everywhere ? lines.map((line) => line.tenant) : [],
          )}
          onPick={(next) => updateQueryParams({ tenant: next, workflow: undefined })}
        />
      )}
      <FilterSelect
        label="Workflow"
        value={workflow}
        options={optionsOf(
          "All workflows",
          lines.filter((line) => !tenant || line.tenant === tenant).map((line) => line.workflow_id),
        )}
        onPick={(next) => updateQueryParams({ workflow: next })}
      />
    </div>
  )
}
