/** Shows one saved dashboard at a time. Its parameter values are stored in the URL as `$name`. */

import { Pencil, Plus, Trash2 } from "lucide-react"
import { useState } from "react"
import { Empty, ProblemNote } from "../../../components/basics"
import { updateQueryParams, useRoute } from "../../../route"
import { IfPermitted, usePermission } from "../../../session"
import { useDashboards, useSavedQueries } from "../queries"
import { FilterInput, FilterSelect, FilterForm } from "../AnalyticsFilters"
import { DashboardDialog } from "./DashboardDialog"
import { PanelCard } from "./PanelCard"
import { DeleteDialog } from "../components"
import type { Dashboard, SavedQuery } from "../types"
import { findParameterNames } from "../sql/syntax"

export function Dashboards() {
  const requestedName = useRoute().query.get("dashboard")
  const { data: all, error } = useDashboards()
  const queries = useSavedQueries()
  const [dialog, setDialog] = useState<"new" | "edit" | "delete">()
  const mayWrite = usePermission("workflows:write")
  const shown = requestedName ? all?.find(({ name }) => name === requestedName) : all?.[0]
  const [savedName, setSavedName] = useState<string>() // It may not be in the list yet.
  const show = (name?: string) => {
    setSavedName(name)
    updateQueryParams({ dashboard: name })
  }
  const onClose = () => setDialog(undefined)
  return (
    <>
      <div className="top">
        <div>
          {!!all?.length && (
            <FilterSelect
              label="Dashboard"
              value={shown?.name ?? requestedName ?? ""}
              options={all.map(({ name, title }) => [name, title])}
              onPick={(dashboard) => updateQueryParams({ dashboard })}
            />
          )}
        </div>
        <IfPermitted may="workflows:write">
          <div className="actions">
            {shown && (
              <>
                <button
                  className="quiet"
                  aria-label={`Delete ${shown.name}`}
                  onClick={() => setDialog("delete")}
                >
                  <Trash2 size={14} aria-hidden="true" />
                </button>
                <button onClick={() => setDialog("edit")}>
                  <Pencil size={13} aria-hidden="true" /> Edit
                </button>
              </>
            )}
            <button className="primary" onClick={() => setDialog("new")}>
              <Plus size={14} aria-hidden="true" /> Create dashboard
            </button>
          </div>
        </IfPermitted>
      </div>
      <ProblemNote problem={error ?? queries.error} />
      {all && !shown && requestedName !== savedName && (
        <Empty title={requestedName ? `Dashboard ${requestedName} not found` : "No dashboards yet"}>
          <p>A dashboard shows the results of SQL queries as tables and charts.</p>
          {mayWrite ? (
            <button onClick={() => setDialog("new")}>Create a dashboard</button>
          ) : (
            "Ask an author to create one."
          )}
        </Empty>
      )}
      {shown?.panels.length === 0 && (
        <Empty title="This dashboard has no panels">
          {mayWrite && <button onClick={() => setDialog("edit")}>Add panels</button>}
        </Empty>
      )}
      {shown && queries.data && <Panels key={shown.name} dashboard={shown} queries={queries.data} />}
      {(dialog === "new" || dialog === "edit") && (
        <DashboardDialog
          known={dialog === "edit" ? shown : undefined}
          taken={all?.map(({ name }) => name) ?? []}
          queries={queries.data ?? []}
          onSaved={show}
          onClose={onClose}
        />
      )}
      {dialog === "delete" && shown && (
        <DeleteDialog of="analytics/dashboards" name={shown.name} onDone={show} onClose={onClose}>
          This deletes the dashboard. Its saved queries are not deleted.
        </DeleteDialog>
      )}
    </>
  )
}

function Panels({ dashboard: { panels }, queries }: { dashboard: Dashboard; queries: SavedQuery[] }) {
  const { query } = useRoute()
  const texts = panels.map((panel) => panel.sql ?? queries.find(({ name }) => name === panel.query)?.sql)
  const names = [...new Set(texts.flatMap((sql) => findParameterNames(sql ?? "")))]
  const valueOf = (name: string) => query.get(`$${name}`) ?? ""
  return (
    <>
      {names.length > 0 && (
        <FilterForm
          onSend={(...values) =>
            updateQueryParams(Object.fromEntries(names.map((name, at) => [`$${name}`, values[at]])))
          }
        >
          {names.map((name) => (
            <FilterInput key={name} label={`$${name}`} defaultValue={valueOf(name)} />
          ))}
        </FilterForm>
      )}
      <div className="panels">
        {panels.map((panel, place) => (
          <PanelCard key={place} panel={panel} sql={texts[place]} valueOf={valueOf} />
        ))}
      </div>
    </>
  )
}
