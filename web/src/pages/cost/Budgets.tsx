/** Lists the budgets, each with its spending and a forecast of when it runs out. */

import { Pencil, Plus, Trash2 } from "lucide-react"
import { useState } from "react"
import { count, pluralize, words } from "../../format"
import { renderInlineCode, Empty, ExecutionId, Fact, ProblemNote, StatusMark } from "../../components/basics"
import { href, updateQueryParams, useRoute } from "../../route"
import { IfPermitted, nameOf, usePermission, useSession } from "../../session"
import { usePolledQuery } from "../analytics/queries"
import { ProportionBar } from "../analytics/Chart"
import { FilterInput, FilterForm } from "../analytics/AnalyticsFilters"
import { minuteText, NO_VALUE, percentOf, shareText } from "../analytics/format"
import { DeleteDialog } from "../analytics/components"
import { BudgetDialog, BUDGET_ACTION_LABELS } from "./BudgetDialog"
import { decimalPlaces, moneyText, fractionOf } from "./money"
import { costPath } from "./scope"
import type { Budget } from "./types"
import { CostLoadingNote } from "./Spending"

const REFRESH_MS = 10_000 // the interval at which the leader evaluates budgets
const SHOWN_MAX = 500
const STATES = ["used_up", "warned", "free", "unpriced"]

export function Budgets() {
  const { who } = useSession()
  const tenant = useRoute().query.get("tenant") ?? ""
  const all_tenants = who.everywhere && !tenant ? "true" : ""
  const { data, error } = usePolledQuery<{ items: Budget[]; cursor: string | null }>(
    costPath("budgets", { tenant, all_tenants, limit: `${SHOWN_MAX}` }),
    REFRESH_MS,
  )
  const [edited, setEdited] = useState<Budget | "new">()
  const [deleting, setDeleting] = useState<string>()
  const maySet = usePermission("cluster:admin")
  return (
    <>
      <div className="top">
        {who.everywhere || tenant ? (
          <FilterForm
            key={tenant}
            onSend={(next) => updateQueryParams({ tenant: next, workflow: undefined })}
          >
            <FilterInput
              label="Tenant"
              placeholder={who.everywhere ? "All tenants" : ""}
              defaultValue={tenant}
            />
          </FilterForm>
        ) : (
          <p className="hint">Running executions continue even when a budget is used up.</p>
        )}
        {maySet && (
          <button className="primary" onClick={() => setEdited("new")}>
            <Plus size={14} aria-hidden="true" /> Create budget
          </button>
        )}
      </div>
      <ProblemNote problem={error} />
      {!data && !error && <CostLoadingNote />}
      {data?.items.some(({ state }) => state === "unpriced") && (
        <p className="note wait">
          Budgets have no effect until <a href={href(["cost"], { tab: "prices" })}>prices are set</a>.
        </p>
      )}
      {data?.cursor && (
        <p className="note">
          Showing the first {SHOWN_MAX} budgets. To list all of them, run{" "}
          <code>thaiyyal-node cost budgets list</code>.
        </p>
      )}
      {data &&
        (data.items.length ? (
          <div className="cards">
            {data.items
              .toSorted((one, other) => STATES.indexOf(one.state) - STATES.indexOf(other.state))
              .map((budget) => (
                <BudgetCard
                  key={budget.id}
                  budget={budget}
                  onEdit={() => setEdited(budget)}
                  onDelete={() => setDeleting(budget.id)}
                />
              ))}
          </div>
        ) : (
          <Empty title={tenant ? `Tenant ${tenant} has no budgets` : "No budgets yet"}>
            <p>A budget limits the daily or monthly spending of a tenant or workflow.</p>
            {maySet ? (
              <button onClick={() => setEdited("new")}>Create a budget</button>
            ) : (
              "Ask a cluster admin to create one."
            )}
          </Empty>
        ))}
      {edited && (
        <BudgetDialog
          known={edited === "new" ? undefined : edited}
          tenant={tenant || who.tenant}
          taken={data?.items.map(({ id }) => id) ?? []}

          onClose={() => setEdited(undefined)}
        />
      )}
      {deleting && (
        <DeleteDialog
          of="cost/budgets"
          name={deleting}

          onClose={() => setDeleting(undefined)}
        >
          Executions that this budget has queued will start. Recorded spending is not affected.
        </DeleteDialog>
      )}
    </>
  )
}

/** Describe when the budget runs out: a date for a monthly budget, or a time for a daily one. */
function describeExhaustion({ state, forecast, period }: Budget): string {
  if (state === "used_up") return "already"
  if (!forecast) return NO_VALUE
  if (!forecast.used_up_at) return period === "day" ? "not today" : "not this month"
  const [day, time] = minuteText(forecast.used_up_at).split(" ")
  return period === "day" ? `${time} UTC` : `${day} (UTC)`
}

function BudgetCard({
  budget,
  onEdit,
  onDelete,
}: {
  budget: Budget
  onEdit: () => void
  onDelete: () => void
}) {
  const { who } = useSession()
  const {
    id,
    tenant,
    workflow,
    period,
    amount,
    spent,
    state,
    forecast,
    held,
    except_priority: exemptPriority,
  } = budget
  const money = (text: string) =>
    `${moneyText(text, Math.max(2, decimalPlaces(amount)))} ${budget.currency ?? ""}`.trim()
  const status = state === "free" ? "within_budget" : state
  const part = spent === null ? null : fractionOf(spent, amount)
  const days =
    period === "day"
      ? { last: "1d" }
      : { month: new Date(Date.parse(budget.until) - 1).toISOString().slice(0, 7) }
  return (
    <article className={`card budget ${state === "used_up" ? "is-failed" : ""}`} aria-label={id}>
      <header>
        <h2>{workflow ? `${tenant}: ${workflow}` : tenant}</h2>
        <StatusMark status={status} />
        <IfPermitted may="cluster:admin">
          <button className="quiet" aria-label={`Delete ${id}`} onClick={onDelete}>
            <Trash2 size={14} aria-hidden="true" />
          </button>
          <button aria-label={`Edit ${id}`} onClick={onEdit}>
            <Pencil size={13} aria-hidden="true" /> Edit
          </button>
        </IfPermitted>
      </header>
      <p>
        {money(amount)} per {period}. Resets {minuteText(budget.until)} UTC.{" "}
        <a
          href={href(["cost"], {
            ...days,
            tenant: who.everywhere ? tenant : "",
            workflow,
            by: workflow && "step",
          })}
        >
          View spending
        </a>
      </p>
      {spent !== null && (
        <>
          <dl className="facts in-short">
            <Fact name="Spent">
              {money(spent)} <small>{shareText(part)}</small>
            </Fact>
            <Fact name="Used up">{describeExhaustion(budget)}</Fact>
            {held > 0 && <Fact name="Queued">{pluralize(held, "execution")}</Fact>}
          </dl>
          <ProportionBar parts={[[`is-${status}`, Math.min(1, part ?? 0)]]} />
        </>
      )}
      {(state === "free" || state === "warned") && (
        <p className="hint">
          {forecast
            ? `Forecast: ${money(forecast.at_end)} by the end of the ${period}, based on ` +
              `${money(forecast.per_day)} per day since ${forecast.since.slice(0, 10)}.`
            : `No forecast yet. A forecast needs cost data for ${period === "day" ? "three hours of the day" : "two of the last seven days"}.`}
        </p>
      )}
      <p className={state === "used_up" && budget.then !== "nothing" ? "bad" : "hint"}>
        {budget.warn !== null && state === "free" && `Warns at ${percentOf(budget.warn)} %. `}
        {state === "used_up" ? "The budget is used up, so" : "When the budget is used up,"}{" "}
        {BUDGET_ACTION_LABELS[budget.then]}
        {exemptPriority &&
          budget.then !== "nothing" &&
          `, except those with priority ${count(exemptPriority)}${exemptPriority < 9 ? " and above" : ""}`}
        .
      </p>
      {budget.notices.map(({ what, at, execution_id: executionId, problem }) => (
        <p key={what + at} className="hint">
          {words(what).replace(/^./, (first) => first.toUpperCase())} {minuteText(at)} UTC.{" "}
          {executionId ? (
            <>
              Alert execution:{" "}
              <ExecutionId
                id={executionId}
                href={tenant === who.tenant ? href(["executions", executionId]) : undefined}
              />
            </>
          ) : (
            problem && <span className="bad">Alert failed: {renderInlineCode(problem)}</span>
          )}
        </p>
      ))}
      <footer>
        <small>
          Alert workflow: {budget.notify ?? "none"}. Updated {minuteText(budget.changed_at)} UTC by{" "}
          {nameOf(budget.changed_by)}.
        </small>
      </footer>
    </article>
  )
}
