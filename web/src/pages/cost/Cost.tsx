/** The layout of the Cost page. The selected tab and the filters are stored in the URL. */

import { Download, RefreshCw } from "lucide-react"
import { useState } from "react"
import { Tabs } from "../../components/basics"
import { usePermission } from "../../session"
import { updateQueryParams, useRoute } from "../../route"
import { RefreshContext } from "../analytics/queries"
import "../analytics/page.css"
import { Budgets } from "./Budgets"
import { ExportDialog } from "./ExportDialog"
import { Prices } from "./Prices"
import { scopeOf } from "./scope"
import { Rightsizing } from "./Rightsizing"
import { Spending } from "./Spending"
import "./page.css"

const TABS = [
  ["spending", "Spending"],
  ["budgets", "Budgets"],
  ["sizes", "Rightsizing"],
  ["prices", "Prices"],
] as const

export default function Cost() {
  const { query } = useRoute()
  const [refreshCount, setRefreshCount] = useState(0)
  const [isExporting, setExporting] = useState(false)
  const seesPrices = usePermission("cluster:read")
  const tabs = TABS.filter(([name]) => name !== "prices" || seesPrices)
  const [tab, title] = tabs.find(([name]) => name === query.get("tab")) ?? TABS[0]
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
          {tab !== "prices" && (
            <button onClick={refresh}>
              <RefreshCw size={13} aria-hidden="true" /> Refresh
            </button>
          )}
        </div>
      </header>
      <Tabs
        tabs={tabs}
        chosen={tab}
        onChoose={(next) => updateQueryParams({ tab: next })}
        label="Cost sections"
      />
      <RefreshContext value={refreshCount}>
        <div className="of-tab" role="tabpanel" aria-label={title}>
          {tab === "spending" && <Spending scope={scope} onPricesSet={refresh} />}
          {tab === "budgets" && <Budgets />}
          {tab === "sizes" && <Rightsizing />}
          {tab === "prices" && <Prices />}
        </div>
      </RefreshContext>
      {isExporting && <ExportDialog scope={scope} onClose={() => setExporting(false)} />}
    </div>
  )
}
