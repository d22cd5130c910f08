/** The home page: what needs the user's attention, and the first steps on an empty cluster. */

import { Plus } from "lucide-react"
import { useQuery } from "../../live"
import { href } from "../../route"
import { IfPermitted, usePermission } from "../../session"
import { BugsCard } from "./BugsCard"
import { ApprovalsCard, ClusterCard, DeadLettersCard, FailuresCard } from "./cards"
import { FirstSteps } from "./FirstSteps"
import "./page.css"

export default function Home() {
  const mayWrite = usePermission("workflows:write")
  const { data } = useQuery<{ workflows: unknown[] }>(mayWrite ? "/v1/workflows?limit=1" : null, {
    gap_ms: 3000,
  })
  return (
    <div className="page home">
      <header className="top">
        <h1>Home</h1>
        {!!data?.workflows.length && (
          <a className="button primary" href={href(["editor"], { draft: "new" })}>
            <Plus size={14} aria-hidden="true" /> New workflow
          </a>
        )}
      </header>
      {data?.workflows.length === 0 && <FirstSteps />}
      <div className="home-cards">
        <IfPermitted may="executions:read">
          <BugsCard />
        </IfPermitted>
        <ApprovalsCard />
        <IfPermitted may="executions:read">
          <FailuresCard />
          <DeadLettersCard />
        </IfPermitted>
        <IfPermitted may="cluster:read">
          <ClusterCard />
        </IfPermitted>
      </div>
    </div>
  )
}
