/** The cluster's main figures, and the map of its nodes. */

import { Fact } from "../../components/basics"
import { count, pluralize } from "../../format"
import type { ClusterSummary } from "../../shell"
import { NodeMap } from "./NodeMap"
import type { Member } from "./types"

export interface ClusterDetails extends ClusterSummary {
  term: number
  commit_index: number
}

function faultTolerance({ leader_id, losses_survived }: ClusterSummary) {
  if (losses_survived < 0) return "Majority lost"
  if (!leader_id) return "No leader"
  return losses_survived ? pluralize(losses_survived, "voter") : "None"
}

export function Overview({ cluster, members }: { cluster: ClusterDetails; members: Member[] }) {
  return (
    <div className="overview">
      <dl className="facts">
        <div className="fact big">
          <dt>Fault tolerance</dt>
          <dd className={cluster.leader_id ? "" : "bad"}>{faultTolerance(cluster)}</dd>
        </div>
        <Fact name="Voters">
          {cluster.voters_live} of {cluster.voters} up
        </Fact>
        <Fact name="Nodes">
          {cluster.members_up} of {cluster.members} up
          {cluster.members_draining > 0 && `, ${cluster.members_draining} draining`}
        </Fact>
        <Fact name="Raft term">{cluster.term}</Fact>
        <Fact name="Raft log">{count(cluster.commit_index)} entries</Fact>
        <Fact name="Active executions">{count(cluster.executions_live)}</Fact>
        <Fact name="Tasks">
          {cluster.leader_id
            ? `${count(cluster.tasks_running)} running, ${count(cluster.tasks_queued)} queued`
            : "unknown"}
        </Fact>
        <Fact name="Task slots">{cluster.slots}</Fact>
      </dl>
      {cluster.leader_id && <NodeMap members={members} />}
    </div>
  )
}
