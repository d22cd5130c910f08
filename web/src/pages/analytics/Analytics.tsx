/** The layout of the Analytics page. The selected tab and the execution filters are stored in the URL. */

import { Download, RefreshCw } from "lucide-react"
import { lazy, Suspense, useEffect, useState } from "react"
import { Empty, ProblemNote, Tabs } from "../../components/basics"
import { go, href, updateQueryParams, useRoute } from "../../route"
import { IfPermitted } from "../../session"
import { Anomalies } from "./Anomalies"
import { analyticsPath, RefreshContext, useAnalyticsQuery } from "./queries"
import { AnalyticsFilters } from "./AnalyticsFilters"
import { Comparison } from "./Comparison"
import { Dashboards } from "./dashboards/Dashboards"
import { ExportDialog } from "./ExportDialog"
import { Slos } from "./Slos"
import { LoadingNote, Freshness, DataGapWarning } from "./components"
import { Paths } from "./paths/Paths"
import { scopeOf, limitToMonth } from "./scope"
import type { DataCompleteness, WorkflowActivity } from "./types"
import { TimeBreakdown } from "./TimeBreakdown"
import "./page.css"

const Sql = lazy(() => import("./sql/Sql"))

const TABS = [
  ["time", "Duration"],
  ["paths", "Paths"],
  ["comparison", "Comparison"],
  ["anomalies", "Anomalies"],
  ["goals", "SLOs"],
  ["dashboards", "Dashboards"],
  ["sql", "SQL"],
] as const

const INSIGHTS = { time: TimeBreakdown, paths: Paths, comparison: Comparison, anomalies: Anomalies }
export type Insight = keyof typeof INSIGHTS

export default function Analytics() {
  const { query } = useRoute()
  const [refreshCount, setRefreshCount] = useState(0)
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
          <button onClick={() => setRefreshCount(refreshCount + 1)}>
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
            { tab: next, ...(next === "anomalies" ? limitToMonth(scope) : scope) },
            { replace: true },
          )
        }
        label="Analytics sections"
      />
      <RefreshContext value={refreshCount}>
        <div className="of-tab" role="tabpanel" aria-label={title}>
          {isInsight && <WorkflowTab tab={tab as Insight} />}
          {tab === "goals" && <Slos />}
          {tab === "dashboards" && <Dashboards />}
          {tab === "sql" && (
            <Suspense>
              <Sql />
            </Suspense>
          )}
        </div>
      </RefreshContext>
      {isExporting && <ExportDialog scope={scope} onClose={() => setExporting(false)} />}
    </div>
  )
}

/**
 * Renders a tab that analyzes a workflow, with its filters.
 *
 * If the URL names no workflow, the one with the most executions is selected. The Anomalies tab covers all workflows
 * instead.
 */
function WorkflowTab({ tab }: { tab: Insight }) {
  const scope = scopeOf(useRoute().query)
  const { data, error } = useAnalyticsQuery<
    DataCompleteness & { workflows: WorkflowActivity[]; truncated: boolean }
  >(analyticsPath("workflows"))
  const all = data?.workflows.filter(({ workflow }) => workflow) ?? []
  const needsWorkflow = !scope.workflow && tab !== "anomalies"
  const busiest = all.toSorted((one, other) => other.executions - one.executions)[0]?.workflow
  useEffect(() => {
    if (needsWorkflow && busiest) updateQueryParams({ workflow: busiest })
  }, [needsWorkflow, busiest])
  if (!data) return error ? <ProblemNote problem={error} /> : <LoadingNote />
  if (!all.length && !scope.workflow)
    return (
      <>
        <DataGapWarning of={data} />
        <Empty title="No finished executions yet">
          <p>Analytics appear after an execution of a registered workflow ends.</p>
          <IfPermitted may="workflows:read">
            <a className="button" href={href(["workflows"])}>
              Go to workflows
            </a>
          </IfPermitted>
        </Empty>
        <Freshness of={data} />
      </>
    )
  const Tab = INSIGHTS[tab]
  return (
    <>
      <AnalyticsFilters tab={tab} scope={scope} all={all} />
      {data.truncated && (
        <p className="hint">The list has only the 1,000 workflows with the most executions.</p>
      )}
      {!needsWorkflow && (
        <Tab scope={scope} known={all.find(({ workflow }) => workflow === scope.workflow)} />
      )}
    </>
  )
}
