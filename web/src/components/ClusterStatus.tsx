/** The one-line summary of the cluster's health. */

import { usePolling, useQuery } from "../live"
import { href } from "../route"
import type { ClusterSummary } from "../shell"

export interface MemberProblem {
  kind: string
  severity: "warn" | "fail"
  text: string
  what_to_do: string
}

export interface MemberHealth {
  id: string
  problems: MemberProblem[]
}

const HEALTH_POLL_MS = 10_000

/** Check every member regularly. This polls, because a full disk or a failing service causes no event. */
export function useMemberHealth() {
  const { data, error, reload } = useQuery<{ members: MemberHealth[] }>("/v1/cluster/health", {
    live: false,
    gap_ms: 2000,
  })
  usePolling(reload, HEALTH_POLL_MS)
  return error ? "unknown" : data?.members
}

/** Return the status that determines the colour, and the text to show. */
export function healthOf(
  cluster: ClusterSummary | undefined,
  health: ReturnType<typeof useMemberHealth>,
): [status: string, text: string] {
  if (!cluster) return ["pending", "Loading…"]
  const { leader_id, members, members_up } = cluster
  if (!leader_id) return ["failed", "No leader"]
  const unhealthy = Array.isArray(health) ? health.filter(({ problems }) => problems.length) : []
  const text = unhealthy.length === 1 ? "1 node has a problem" : `${unhealthy.length} nodes have problems`
  if (unhealthy.some(({ problems }) => problems.some(({ severity }) => severity === "fail")))
    return ["failed", text]
  if (members_up < members) return ["waiting", `${members - members_up} of ${members} nodes down`]
  if (unhealthy.length) return ["waiting", text]
  if (health === "unknown") return ["waiting", "Nodes not checked"]
  return [health ? "completed" : "pending", members === 1 ? "1 node" : `${members} nodes, all up`]
}

export function ClusterStatus() {
  const { data, error } = useQuery<ClusterSummary>("/v1/cluster", { gap_ms: 2000 })
  const health = useMemberHealth()
  const [status, text] = error ? ["failed", "No response"] : healthOf(data, health)
  const problems = (Array.isArray(health) ? health : [])
    .flatMap(({ id, problems }) => problems.map((problem) => `${id}: ${problem.text}`))
    .slice(0, 5)
    .join("\n")
  return (
    <a className="pill" href={href(["cluster"])} title={problems || (error?.message ?? (data?.next || text))}>
      <span className={`status is-${status}`}>
        <i aria-hidden="true" />
        <span>{text}</span>
      </span>
    </a>
  )
}
