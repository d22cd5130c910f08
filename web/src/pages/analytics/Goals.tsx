/** The goals: how much of its budget each has left, how fast that burns, and its last breach. */

import { Pencil, Plus, Trash2 } from "lucide-react"
import { useState } from "react"
import { count, several } from "../../format"
import { coded, Empty, Fact, StatusMark } from "../../parts/basics"
import { href, useRoute } from "../../route"
import { If, nameOf, useMay } from "../../session"
import { pathOf, useAnswer, useRenewed } from "./asking"
import { Strip } from "./Chart"
import { minuteText, NOTHING, numberText, percentOf, periodText, shareText, spanText } from "./figures"
import { GoalDialog } from "./GoalDialog"
import { Answer, DeleteDialog, Figures } from "./parts"
import type { Fresh, Goal } from "./shapes"
import { Execution } from "./Time"

const AGAIN_MS = 15_000 // as often as the voters look
const STATES = ["burning", "missed", "met", "idle"]
const MISSES = { failed: "failed", slow: "ended too late", late: "under way and too late" }

const stateOf = ({ burning, standing }: Goal) =>
  burning ? "burning" : !standing.executions ? "idle" : standing.budget_left < 0 ? "missed" : "met"

export function Goals() {
  const { query } = useRoute()
  const asked = useAnswer<Fresh & { items: Goal[] }>(pathOf("goals", { limit: "500" }))
  const { reload } = asked
  const [edited, setEdited] = useState<Goal | "new">()
  const [leaving, setLeaving] = useState<string>()
  const mayWrite = useMay("workflows:write")
  useRenewed(asked, AGAIN_MS)
  return (
    <>
      <div className="top">
        <p className="hint">A burn rate of 1 uses up the budget just in time.</p>
        <If may="workflows:write">
          <button className="primary" onClick={() => setEdited("new")}>
            <Plus size={14} aria-hidden="true" /> New goal
          </button>
        </If>
      </div>
      <Answer to={asked}>
        {({ items }) =>
          items.length ? (
            <div className="cards">
              {items
                .toSorted((one, other) => STATES.indexOf(stateOf(one)) - STATES.indexOf(stateOf(other)))
                .map((goal) => (
                  <GoalCard
                    key={goal.name}
                    goal={goal}
                    onEdit={() => setEdited(goal)}
                    onDelete={() => setLeaving(goal.name)}
                  />
                ))}
            </div>
          ) : (
            <Empty title="No goals yet">
              A goal says which share of a workflow's executions complete, and how soon: 99 % within 60s.{" "}
              {mayWrite ? "Set one with New goal." : "An author can set one."}
            </Empty>
          )
        }
      </Answer>
      {edited && (
        <GoalDialog
          known={edited === "new" ? undefined : edited}
          workflow={query.get("workflow") ?? ""}
          taken={asked.data?.items.map(({ name }) => name) ?? []}
          onSaved={reload}
          onClose={() => setEdited(undefined)}
        />
      )}
      {leaving && (
        <DeleteDialog
          of="analytics/goals"
          name={leaving}
          onDone={reload}
          onClose={() => setLeaving(undefined)}
        >
          The goal and its last breach are forgotten. The executions stay.
        </DeleteDialog>
      )}
    </>
  )
}

function GoalCard({ goal, onEdit, onDelete }: { goal: Goal; onEdit: () => void; onDelete: () => void }) {
  const { name, workflow, standing, breach } = goal
  const state = stateOf(goal)
  const misses = Object.entries(MISSES)
    .map(([way, words]) => [standing[way as keyof typeof MISSES], words] as const)
    .filter(([missed]) => missed)
  return (
    <article className={`card goal ${goal.burning ? "is-failed" : ""}`} aria-label={name}>
      <header>
        <h2>{name}</h2>
        <StatusMark status={state} />
        <If may="workflows:write">
          <button className="quiet" aria-label={`Delete ${name}`} onClick={onDelete}>
            <Trash2 size={14} aria-hidden="true" />
          </button>
          <button aria-label={`Edit ${name}`} onClick={onEdit}>
            <Pencil size={13} aria-hidden="true" /> Edit
          </button>
        </If>
      </header>
      <p>
        {percentOf(goal.share)} % of <a href={href(["analytics"], { tab: "time", workflow })}>{workflow}</a>{" "}
        complete{goal.within_s ? ` within ${spanText(goal.within_s)}` : ""}, over {spanText(goal.over_s)}
      </p>
      <dl className="facts in-short">
        <Fact name="Budget left">{standing.budget_left < 0 ? "spent" : shareText(standing.budget_left)}</Fact>
        <Fact name="Met">{shareText(standing.share)}</Fact>
      </dl>
      <Strip parts={[["of-ran", standing.budget_left]]} />
      <p className="hint">
        {standing.executions
          ? `${count(standing.met)} of ${several(standing.executions, "execution")} have met it`
          : "No executions so far"}
        {misses.map(([missed, words]) => `; ${count(missed)} ${words}`)}.
      </p>
      <Figures
        label={`Burn rates of ${name}`}
        head={["<Last", "Executions", "Missed", "Burn rate", "Threshold"]}
      >
        {standing.burns.flatMap(({ short, long, threshold, burning }) =>
          [short, long].map(({ window, executions, missed, rate }) => (
            <tr key={window}>
              <th scope="row">
                {window} {burning && <span className="bad">burns</span>}
              </th>
              <td>{count(executions)}</td>
              <td>{count(missed)}</td>
              <td className={burning ? "bad strong" : ""}>{executions ? numberText(rate) : NOTHING}</td>
              <td>{numberText(threshold)}</td>
            </tr>
          )),
        )}
      </Figures>
      {breach && (
        <p className={breach.until ? "" : "bad"}>
          {breach.until
            ? `The last breach was ${periodText(breach)}.`
            : `A breach goes on ${periodText(breach)}.`}{" "}
          {breach.execution_id ? (
            <>
              Told by <Execution id={breach.execution_id} />
            </>
          ) : (
            breach.problem && <>Not told: {coded(breach.problem)}</>
          )}
        </p>
      )}
      <footer>
        <small>
          A breach starts {goal.notify ?? "nothing"}. Changed {minuteText(goal.changed_at)} UTC by{" "}
          {nameOf(goal.changed_by)}.
        </small>
      </footer>
    </article>
  )
}
