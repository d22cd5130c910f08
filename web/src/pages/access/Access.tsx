/** The Access page: API tokens, temporary grants, policies and the permission check. */

import { Plus } from "lucide-react"
import { useEffect, useState } from "react"
import { Tabs } from "../../components/basics"
import { updateQueryParams, useRoute } from "../../route"
import { nameOf, usePermission, useSession } from "../../session"
import { GrantDialog, Grants } from "./Grants"
import { PermissionCheck } from "./PermissionCheck"
import { Policies } from "./Policies"
import { TokenDialog, Tokens } from "./Tokens"

const TABS = [
  ["tokens", "API tokens"],
  ["roles", "Temporary grants"],
  ["rules", "Policies"],
  ["question", "Permission check"],
] as const
type Tab = (typeof TABS)[number][0]

export default function AccessPage() {
  const { query } = useRoute()
  const { who } = useSession()
  const isManager = usePermission("access:manage")
  const [dialog, setDialog] = useState<"token" | "role" | undefined>(query.has("again") ? "token" : undefined)
  const isTokenRequested = isManager && query.get("new") === "token"
  useEffect(() => {
    if (isTokenRequested) setDialog("token")
  }, [isTokenRequested])
  const requestedTab = query.get("tab") as Tab
  const tab = !isManager ? "question" : TABS.some(([name]) => name === requestedTab) ? requestedTab : "tokens"
  const close = () => {
    setDialog(undefined)
    updateQueryParams({ again: undefined, new: undefined })
  }
  return (
    <div className={`page access ${["tokens", "roles"].includes(tab) ? "fixed" : ""}`}>
      <header className="top">
        <div>
          <h1>Access</h1>
          <em title={who.subject}>
            Logged in as {nameOf(who.subject)}, {who.role} in{" "}
            {who.everywhere ? "all tenants" : `tenant ${who.tenant}`}
          </em>
        </div>
        <div className="actions">
          {!isManager && (
            <button className="primary" onClick={() => setDialog("role")}>
              Request a role…
            </button>
          )}
          {tab === "roles" && (
            <button className="primary" onClick={() => setDialog("role")}>
              <Plus size={14} aria-hidden="true" /> Grant a role…
            </button>
          )}
          {tab === "tokens" && (
            <button className="primary" onClick={() => setDialog("token")}>
              <Plus size={14} aria-hidden="true" /> Create token…
            </button>
          )}
        </div>
      </header>
      {isManager && (
        <Tabs
          tabs={TABS}
          chosen={tab}
          onChoose={(next) => updateQueryParams({ tab: next })}
          label="Access sections"
        />
      )}
      {tab === "tokens" && <Tokens onCreate={() => setDialog("token")} />}
      {tab === "roles" && <Grants onCreate={() => setDialog("role")} />}
      {tab === "rules" && <Policies />}
      {tab === "question" && <PermissionCheck />}
      {dialog === "token" && <TokenDialog onClose={close} />}
      {dialog === "role" && <GrantDialog onClose={close} />}
    </div>
  )
}
