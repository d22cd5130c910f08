/** Lists the SLOs, each with its remaining error budget, burn rates and latest breach. */

import { Pencil, Plus, Trash2 } from "lucide-react"
import { useState } from "react"
import { count, pluralize } from "../../format"
import { renderInlineCode, Empty, Fact, StatusMark } from "../../components/basics"
import { href, useRoute } from "../../route"
import { IfPermitted, nameOf, usePermission } from "../../session"
import { analyticsPath, usePolledQuery } from "./queries"
import { ProportionBar } from "./Chart"
import { minuteText, NO_VALUE, numberText, percentOf, periodText, shareText, spanText } from "./format"
import { SloDialog } from "./SloDialog"
import { AnalyticsResult, DeleteDialog, StatsTable } from "./components"
import type { DataCompleteness, Slo } from "./types"
import { ExecutionLink } from "./TimeBreakdown"

const REFRESH_MS = 15_000 // the interval at which the voters evaluate SLOs
const STATES = ["burning", "missed", "met", "idle"]
const MISS_LABELS = { failed: "failed", slow: "finished late", late: "still running and overdue" }

const stateOf = ({ burning, standing }: Slo) =>
  burning ? "burning" : !standing.executions ? "idle" : standing.budget_left < 0 ? "missed" : "met"

export function Slos() {
  const { query } = useRoute()
  const request = usePolledQuery<DataCompleteness & { items: Slo[] }>(
    analyticsPath("goals", { limit: "500" }),
    REFRESH_MS,
  )
  const [edited, setEdited] = useState<Slo | "new">()
  const [deleting, setDeleting] = useState<string>()
  const mayWrite = usePermission("workflows:write")
  return (
    <>
      <div className="top">
        <p className="hint">At a burn rate of 1, the error budget lasts exactly as long as the SLO window.</p>
        <IfPermitted may="workflows:write">
          <button className="primary" onClick={() => setEdited("new")}>
            <Plus size={14} aria-hidden="true" /> Create SLO
          </button>
        </IfPermitted>
      </div>
      <AnalyticsResult to={request}>
        {({ items }) =>
          items.length ? (
            <div className="cards">
              {items
                .toSorted((one, other) => STATES.indexOf(stateOf(one)) - STATES.indexOf(stateOf(other)))
                .map((slo) => (
                  <SloCard
                    key={slo.name}
                    slo={slo}
                    onEdit={() => setEdited(slo)}
                    onDelete={() => setDeleting(slo.name)}
                  />
                ))}
            </div>
          ) : (
            <Empty title="No SLOs yet">
              <p>
                A service level objective (SLO) is a target for a workflow, such as 99 % of executions
                completing within 60 seconds.
              </p>
              {mayWrite ? (
                <button onClick={() => setEdited("new")}>Create an SLO</button>
              ) : (
                "Ask an author to create one."
              )}
            </Empty>
          )
        }
      </AnalyticsResult>
      {edited && (
        <SloDialog
          known={edited === "new" ? undefined : edited}
          workflow={query.get("workflow") ?? ""}
          taken={request.data?.items.map(({ name }) => name) ?? []}

          onClose={() => setEdited(undefined)}
        />
      )}
      {deleting && (
        <DeleteDialog
          of="analytics/goals"
          name={deleting}

          onClose={() => setDeleting(undefined)}
        >
          This deletes the SLO and the record of its last breach. Executions are not affected.
        </DeleteDialog>
      )}
    </>
  )
}

function SloCard({ slo, onEdit, onDelete }: { slo: Slo; onEdit: () => void; onDelete: () => void }) {
  const { name, workflow, standing, breach } = slo
  const state = stateOf(slo)
  const misses = Object.entries(MISS_LABELS)
    .map(([reason, words]) => [standing[reason as keyof typeof MISS_LABELS], words] as const)
    .filter(([missed]) => missed)
  return (
    <article className={`card goal ${slo.burning ? "is-failed" : ""}`} aria-label={name}>
      <header>
        <h2>{name}</h2>
        <StatusMark status={state} />
        <IfPermitted may="workflows:write">
          <button className="quiet" aria-label={`Delete ${name}`} onClick={onDelete}>
            <Trash2 size={14} aria-hidden="true" />
          </button>
          <button aria-label={`Edit ${name}`} onClick={onEdit}>
            <Pencil size={13} aria-hidden="true" /> Edit
          </button>
        </IfPermitted>
      </header>
      <p>
        {percentOf(slo.share)} % of <a href={href(["analytics"], { tab: "time", workflow })}>{workflow}</a>{" "}
        executions complete{slo.within_s ? ` within ${spanText(slo.within_s)}` : ""}, over{" "}
        {spanText(slo.over_s)}
      </p>
      <dl className="facts in-short">
        <Fact name="Error budget left">
          {standing.budget_left < 0 ? "none" : shareText(standing.budget_left)}
        </Fact>
        <Fact name="Attainment">{shareText(standing.share)}</Fact>
      </dl>
      <ProportionBar parts={[["of-ran", standing.budget_left]]} />
      <p className="hint">
        {standing.executions
          ? `${count(standing.met)} of ${pluralize(standing.executions, "execution")} met the objective`
          : "No executions yet"}
        {misses.map(([missed, words]) => `; ${count(missed)} ${words}`)}.
      </p>
      <StatsTable
        label={`Burn rates of ${name}`}
        head={["<Window", "Executions", "Missed", "Burn rate", "Threshold"]}
      >
        {standing.burns.flatMap(({ short, long, threshold, burning }) =>
          [short, long].map(({ window, executions, missed, rate }) => (
            <tr key={window}>
              <th scope="row">
                {window}&nbsp;{burning && <span className="bad">burning</span>}
              </th>
              <td>{count(executions)}</td>
              <td>{count(missed)}</td>
              <td className={burning ? "bad strong" : ""}>{executions ? numberText(rate) : NO_VALUE}</td>
              <td>{numberText(threshold)}</td>
            </tr>
          )),
        )}
      </StatsTable>
      {breach && (
        <p className={breach.until ? "" : "bad"}>
          {breach.until
            ? `The last breach lasted ${periodText(breach)}.`
            : `In breach ${periodText(breach)}.`}{" "}
          {breach.execution_id ? (
            <>
              Alert execution: <ExecutionLink id={breach.execution_id} />
            </>
          ) : (
            breach.problem && <>Alert failed: {renderInlineCode(breach.problem)}</>
          )}
        </p>
      )}
      <footer>
        <small>
          Alert workflow: {slo.notify ?? "none"}. Updated {minuteText(slo.changed_at)} UTC by{" "}
          {nameOf(slo.changed_by)}.
        </small>
      </footer>
    </article>
  )
}
