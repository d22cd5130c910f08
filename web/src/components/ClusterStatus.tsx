/** The one-line summary of the cluster's health. */

import { useQuery } from "../live"
import { href } from "../route"
import type { ClusterSummary } from "../shell"

/** Return the status that determines the colour, and the text to show. */
export function healthOf(cluster: ClusterSummary | undefined): [status: string, text: string] {
  if (!cluster) return ["pending", "Loading…"]
  const { leader_id, members, members_up } = cluster
  if (!leader_id) return ["failed", "No leader"]
  if (members_up < members) return ["waiting", `${members - members_up} of ${members} nodes down`]
  return ["completed", members === 1 ? "1 node" : `${members} nodes, all up`]
}

export function ClusterStatus() {
  const { data, error } = useQuery<ClusterSummary>("/v1/cluster", { gap_ms: 2000 })
  const [status, text] = error ? ["failed", "No response"] : healthOf(data)
  return (
    <a className="pill" href={href(["cluster"])} title={error?.message ?? (data?.next || text)}>
      <span className={`status is-${status}`}>
        <i aria-hidden="true" />
        <span>{text}</span>
      </span>
    </a>
  )
}
