/** The frame of the page: its tabs. Which one is open, and what it is about, is in the address. */

import { Download, RefreshCw } from "lucide-react"
import { useState } from "react"
import { Tabs } from "../../parts/basics"
import { refine, useRoute } from "../../route"
import { Round } from "../analytics/asking"
import "../analytics/page.css"
import { Budgets } from "./Budgets"
import { ExportDialog } from "./Export"
import { scopeOf } from "./scope"
import { Sizes } from "./Sizes"
import { Spending } from "./Spending"
import "./page.css"

const TABS = [
  ["spending", "Spending"],
  ["budgets", "Budgets"],
  ["sizes", "Sizes"],
] as const

export default function Cost() {
  const { query } = useRoute()
  const [round, setRound] = useState(0)
  const [isExporting, setExporting] = useState(false)
  const [tab, title] = TABS.find(([name]) => name === query.get("tab")) ?? TABS[0]
  const scope = scopeOf(query)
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
          <button onClick={() => setRound(round + 1)}>
            <RefreshCw size={13} aria-hidden="true" /> Refresh
          </button>
        </div>
      </header>
      <Tabs tabs={TABS} chosen={tab} onChoose={(next) => refine({ tab: next })} label="What is asked" />
      <Round value={round}>
        <div className="of-tab" role="tabpanel" aria-label={title}>
          {tab === "spending" && <Spending scope={scope} />}
          {tab === "budgets" && <Budgets />}
          {tab === "sizes" && <Sizes />}
        </div>
      </Round>
      {isExporting && <ExportDialog scope={scope} onClose={() => setExporting(false)} />}
    </div>
  )
}
