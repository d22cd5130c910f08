/** The layout of the Cost page. The selected tab and the filters are stored in the URL. */

import { Download, RefreshCw } from "lucide-react"
import { useState } from "react"
import { Tabs } from "../../components/basics"
import { updateQueryParams, useRoute } from "../../route"
import { RefreshContext } from "../analytics/queries"
import "../analytics/page.css"
import { Budgets } from "./Budgets"
import { ExportDialog } from "./ExportDialog"
import { scopeOf } from "./scope"
import { Rightsizing } from "./Rightsizing"
import { Spending } from "./Spending"
import "./page.css"

const TABS = [
  ["spending", "Spending"],
  ["budgets", "Budgets"],
  ["sizes", "Rightsizing"],
] as const

export default function Cost() {
  const { query } = useRoute()
  const [refreshCount, setRefreshCount] = useState(0)
  const [isExporting, setExporting] = useState(false)
  const [tab, title] = TABS.find(([name]) => name === query.get("tab")) ?? TABS[0]
  const scope = scopeOf(query)
  const refresh = () => setRefreshCount((before) => before + 1)
  return (
    <div className={`page analytics cost on-${tab}`}>
      <header className="top">
        <h1>Cost</h1>
        <div className="actions">
          {tab === "spending" && (
            <button onClick={() => setExporting(true)}>
              <Download size={14} aria-hidden="true" /> Export…
            </button>
          )}
          <button onClick={refresh}>
            <RefreshCw size={13} aria-hidden="true" /> Refresh
          </button>
        </div>
      </header>
      <Tabs
        tabs={TABS}
        chosen={tab}
        onChoose={(next) => updateQueryParams({ tab: next })}
        label="Cost sections"
      />
      <RefreshContext value={refreshCount}>
        <div className="of-tab" role="tabpanel" aria-label={title}>
          {tab === "spending" && <Spending scope={scope} onPricesSet={refresh} />}
          {tab === "budgets" && <Budgets />}
          {tab === "sizes" && <Rightsizing />}
        </div>
      </RefreshContext>
      {isExporting && <ExportDialog scope={scope} onClose={() => setExporting(false)} />}
    </div>
  )
}
