/** The home page: what needs the user's attention, and the first steps on an empty cluster. */

import { IfPermitted } from "../../session"
import { ApprovalsCard, ClusterCard, DeadLettersCard, FailuresCard } from "./cards"
import { FirstSteps } from "./FirstSteps"
import "./page.css"

export default () => (
  <div className="page home">
    <header className="top">
      <h1>Home</h1>
    </header>
    <IfPermitted may="workflows:write">
      <FirstSteps />
    </IfPermitted>
    <div className="home-cards">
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
