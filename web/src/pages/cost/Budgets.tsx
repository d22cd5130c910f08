/** The budgets: what each has spent, and when it will be used up. */

import { Pencil, Plus, Trash2 } from "lucide-react"
import { useState } from "react"
import { count, several, words } from "../../format"
import { coded, Empty, ExecutionId, Fact, ProblemNote, StatusMark } from "../../parts/basics"
import { href, refine, useRoute } from "../../route"
import { If, nameOf, useMay, useSession } from "../../session"
import { useAnswer, useRenewed } from "../analytics/asking"
import { Strip } from "../analytics/Chart"
import { Field, Typed } from "../analytics/Choice"
import { minuteText, NOTHING, percentOf, shareText } from "../analytics/figures"
import { DeleteDialog } from "../analytics/parts"
import { BudgetDialog, THEN } from "./BudgetDialog"
import { digitsOf, moneyText, partOf } from "./money"
import { costPath } from "./scope"
import type { Budget } from "./shapes"
import { Pricing } from "./Spending"

const AGAIN_MS = 10_000 // as often as the leader looks
const SHOWN_MAX = 500
const STATES = ["used_up", "warned", "free", "unpriced"]

export function Budgets() {
  const { who } = useSession()
  const tenant = useRoute().query.get("tenant") ?? ""
  const all_tenants = who.everywhere && !tenant ? "true" : ""
  const asked = useAnswer<{ items: Budget[]; cursor: string | null }>(
    costPath("budgets", { tenant, all_tenants, limit: `${SHOWN_MAX}` }),
  )
  useRenewed(asked, AGAIN_MS)
  const { data, error, reload } = asked
  const [edited, setEdited] = useState<Budget | "new">()
  const [leaving, setLeaving] = useState<string>()
  const maySet = useMay("cluster:admin")
  return (
    <>
      <div className="top">
        {who.everywhere || tenant ? (
          <Typed key={tenant} onSend={(next) => refine({ tenant: next, workflow: undefined })}>
            <Field label="Tenant" placeholder={who.everywhere ? "All tenants" : ""} defaultValue={tenant} />
          </Typed>
        ) : (
          <p className="hint">What runs goes on to its end, also when a budget is used up.</p>
        )}
        {maySet && (
          <button className="primary" onClick={() => setEdited("new")}>
            <Plus size={14} aria-hidden="true" /> New budget
          </button>
        )}
      </div>
      <ProblemNote problem={error} />
      {!data && !error && <Pricing />}
      {data?.items.some(({ state }) => state === "unpriced") && (
        <p className="note wait">
          There is <a href={href(["cost"])}>no price list</a>, so nothing is spent and no budget stops
          anything.
        </p>
      )}
      {data?.cursor && (
        <p className="note">
          These are the first {SHOWN_MAX}; <code>thaiyyal-node cost budgets</code> lists all.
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
                  onDelete={() => setLeaving(budget.id)}
                />
              ))}
          </div>
        ) : (
          <Empty title={tenant ? `Tenant ${tenant} has no budgets` : "No budgets yet"}>
            A budget says how much a tenant or a workflow may spend in a day or a month.{" "}
            {maySet ? "Set one with New budget." : "An admin of the cluster can set one."}
          </Empty>
        ))}
      {edited && (
        <BudgetDialog
          known={edited === "new" ? undefined : edited}
          tenant={tenant || who.tenant}
          taken={data?.items.map(({ id }) => id) ?? []}
          onSaved={reload}
          onClose={() => setEdited(undefined)}
        />
      )}
      {leaving && (
        <DeleteDialog of="cost/budgets" name={leaving} onDone={reload} onClose={() => setLeaving(undefined)}>
          The executions that it holds go on. What was spent stays counted.
        </DeleteDialog>
      )}
    </>
  )
}

/** A month's by its day, a day's by its time. */
function whenUsedUp({ state, forecast, period }: Budget): string {
  if (state === "used_up") return "already"
  if (!forecast) return NOTHING
  if (!forecast.used_up_at) return period === "day" ? "not today" : "not this month"
  const [day, time] = minuteText(forecast.used_up_at).split(" ")
  return period === "day" ? `${time} UTC` : day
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
    except_priority: passes,
  } = budget
  const money = (text: string) =>
    `${moneyText(text, Math.max(2, digitsOf(amount)))} ${budget.currency ?? ""}`.trim()
  const part = spent === null ? null : partOf(spent, amount)
  const days =
    period === "day"
      ? { last: "1d" }
      : { month: new Date(Date.parse(budget.until) - 1).toISOString().slice(0, 7) }
  return (
    <article className={`card budget ${state === "used_up" ? "is-failed" : ""}`} aria-label={id}>
      <header>
        <h2>{workflow ? `${tenant}: ${workflow}` : tenant}</h2>
        <StatusMark status={state} />
        <If may="cluster:admin">
          <button className="quiet" aria-label={`Delete ${id}`} onClick={onDelete}>
            <Trash2 size={14} aria-hidden="true" />
          </button>
          <button aria-label={`Edit ${id}`} onClick={onEdit}>
            <Pencil size={13} aria-hidden="true" /> Edit
          </button>
        </If>
      </header>
      <p>
        {money(amount)} a {period}; the next begins {minuteText(budget.until)} UTC.{" "}
        <a
          href={href(["cost"], {
            ...days,
            tenant: who.everywhere ? tenant : "",
            workflow,
            by: workflow && "step",
          })}
        >
          Where it goes
        </a>
      </p>
      {spent !== null && (
        <>
          <dl className="facts in-short">
            <Fact name="Spent">
              {money(spent)} <small>{shareText(part)}</small>
            </Fact>
            <Fact name="Used up">{whenUsedUp(budget)}</Fact>
            {held > 0 && <Fact name="Holds">{several(held, "execution")}</Fact>}
          </dl>
          <Strip parts={[[`is-${state}`, Math.min(1, part ?? 0)]]} />
        </>
      )}
      {(state === "free" || state === "warned") && (
        <p className="hint">
          {forecast
            ? `At ${money(forecast.per_day)} a day, as since ${forecast.since.slice(0, 10)}, it would be ` +
              `${money(forecast.at_end)} by the end of the ${period}.`
            : `No forecast yet: it needs ${period === "day" ? "three hours of the day" : "two of the last seven days"} with costs.`}
        </p>
      )}
      <p className={state === "used_up" && budget.then !== "nothing" ? "bad" : "hint"}>
        {budget.warn !== null && state === "free" && `It warns at ${percentOf(budget.warn)} %. `}
        {state === "used_up" ? "It is used up:" : "When it is used up,"} {THEN[budget.then]}
        {passes &&
          budget.then !== "nothing" &&
          `, but for those of priority ${count(passes)}${passes < 9 ? " and above" : ""}`}
        .
      </p>
      {budget.notices.map(({ what, at, execution_id: told, problem }) => (
        <p key={what + at} className="hint">
          {words(what).replace(/^./, (first) => first.toUpperCase())} {minuteText(at)} UTC.{" "}
          {told ? (
            <>
              Told by{" "}
              <ExecutionId id={told} href={tenant === who.tenant ? href(["executions", told]) : undefined} />
            </>
          ) : (
            problem && <span className="bad">Not told: {coded(problem)}</span>
          )}
        </p>
      ))}
      <footer>
        <small>
          It notifies {budget.notify ?? "nobody"}. Changed {minuteText(budget.changed_at)} UTC by{" "}
          {nameOf(budget.changed_by)}.
        </small>
      </footer>
    </article>
  )
}
