/** The frame of the page: its tabs, and which executions they are about. All of that is in the address. */

import { Download, RefreshCw } from "lucide-react"
import { lazy, Suspense, useEffect, useState } from "react"
import { Empty, ProblemNote, Tabs } from "../../parts/basics"
import { go, href, refine, useRoute } from "../../route"
import { Anomalies } from "./Anomalies"
import { pathOf, Round, useAnswer } from "./asking"
import { Choice } from "./Choice"
import { Comparison } from "./Comparison"
import { Dashboards } from "./Dashboards"
import { ExportDialog } from "./Export"
import { Goals } from "./Goals"
import { Asking, Freshness, Gaps } from "./parts"
import { Paths } from "./Paths"
import { scopeOf, withinAMonth } from "./scope"
import type { Fresh, Known } from "./shapes"
import { Time } from "./Time"
import "./page.css"

const Sql = lazy(() => import("./Sql"))

const TABS = [
  ["time", "Time"],
  ["paths", "Paths"],
  ["comparison", "Comparison"],
  ["anomalies", "Anomalies"],
  ["goals", "Goals"],
  ["dashboards", "Dashboards"],
  ["sql", "SQL"],
] as const

const INSIGHTS = { time: Time, paths: Paths, comparison: Comparison, anomalies: Anomalies }
export type Insight = keyof typeof INSIGHTS

export default function Analytics() {
  const { query } = useRoute()
  const [round, setRound] = useState(0)
  const [isExporting, setExporting] = useState(false)
  const [tab, title] = TABS.find(([name]) => name === query.get("tab")) ?? TABS[0]
  const scope = scopeOf(query)
  const isInsight = tab in INSIGHTS
  return (
    <div className={`page analytics on-${tab}`}>
      <header className="top">
        <h1>Analytics</h1>
        <div className="actions">
          {isInsight && (
            <button onClick={() => setExporting(true)}>
              <Download size={14} aria-hidden="true" /> Export…
            </button>
          )}
          <button onClick={() => setRound(round + 1)}>
            <RefreshCw size={13} aria-hidden="true" /> Refresh
          </button>
        </div>
      </header>
      <Tabs
        tabs={TABS}
        chosen={tab}
        onChoose={(next) =>
          go(
            ["analytics"],
            { tab: next, ...(next === "anomalies" ? withinAMonth(scope) : scope) },
            { replace: true },
          )
        }
        label="What is asked"
      />
      <Round value={round}>
        <div className="of-tab" role="tabpanel" aria-label={title}>
          {isInsight && <OfWorkflow tab={tab as Insight} />}
          {tab === "goals" && <Goals />}
          {tab === "dashboards" && <Dashboards />}
          {tab === "sql" && (
            <Suspense>
              <Sql />
            </Suspense>
          )}
        </div>
      </Round>
      {isExporting && <ExportDialog scope={scope} onClose={() => setExporting(false)} />}
    </div>
  )
}

/** Without a workflow in the address it is the one with the most executions; anomalies are then of all. */
function OfWorkflow({ tab }: { tab: Insight }) {
  const scope = scopeOf(useRoute().query)
  const { data, error } = useAnswer<Fresh & { workflows: Known[] }>(pathOf("workflows"))
  const all = data?.workflows.filter(({ workflow }) => workflow) ?? []
  const lacksOne = !scope.workflow && tab !== "anomalies"
  const busiest = all.toSorted((one, other) => other.executions - one.executions)[0]?.workflow
  useEffect(() => {
    if (lacksOne && busiest) refine({ workflow: busiest })
  }, [lacksOne, busiest])
  if (!data) return error ? <ProblemNote problem={error} /> : <Asking />
  if (!all.length && !scope.workflow)
    return (
      <>
        <Gaps of={data} />
        <Empty title="No execution of a named workflow has ended yet">
          <p>
            Start a <a href={href(["workflows"])}>workflow</a>, or read the log of another system:{" "}
            <code>thaiyyal-node analytics import FILE.xes</code>
          </p>
          <Freshness of={data} />
        </Empty>
      </>
    )
  const Tab = INSIGHTS[tab]
  return (
    <>
      <Choice tab={tab} scope={scope} all={all} />
      {!lacksOne && <Tab scope={scope} known={all.find(({ workflow }) => workflow === scope.workflow)} />}
    </>
  )
}
