/** The one-line summary of the cluster's health. */

import { get, Problem } from "../api"
import { pluralize } from "../format"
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

const POLL_MS = 10_000
/** Longer than a node waits for a leader before it responds. */
const RESPONSE_MS = 30_000

/** Like `get`, but gives up. A host that has lost power or its network leaves requests unanswered. */
async function getInTime<T>(path: string, signal?: AbortSignal): Promise<T> {
  const timeout = AbortSignal.timeout(RESPONSE_MS)
  try {
    return await get<T>(path, signal ? AbortSignal.any([signal, timeout]) : timeout)
  } catch (error) {
    if (!timeout.aborted) throw error
    throw new Problem(0, "unreachable", "The node is not responding.", "This page retries automatically.")
  }
}

/** Fetch a view of the cluster. This also polls, because a silent node or a full disk causes no change event. */
export function useClusterQuery<T>(
  path: string | null,
  { live = true, gap_ms = 500, poll_ms = POLL_MS } = {},
) {
  const query = useQuery<T>(path, { live, gap_ms, by: getInTime })
  usePolling(query.reload, poll_ms, path !== null)
  return query
}

export function useMemberHealth() {
  const { data, error } = useClusterQuery<{ members: MemberHealth[] }>("/v1/cluster/health", {
    live: false,
    gap_ms: 2000,
  })
  return error ? "unknown" : data?.members
}

/** Return the status that determines the colour, and the text to show. */
export function healthOf(
  cluster: ClusterSummary | undefined,
  health: ReturnType<typeof useMemberHealth>,
): [status: string, text: string] {
  if (!cluster) return ["pending", "Loading…"]
  const { leader_id, members, members_up, members_draining } = cluster
  if (!leader_id) return ["failed", "No leader"]
  const unhealthy = Array.isArray(health) ? health.filter(({ problems }) => problems.length) : []
  const text = unhealthy.length === 1 ? "1 node has a problem" : `${unhealthy.length} nodes have problems`
  if (unhealthy.some(({ problems }) => problems.some(({ severity }) => severity === "fail")))
    return ["failed", text]
  if (members_up < members) return ["waiting", `${members - members_up} of ${members} nodes down`]
  if (unhealthy.length) return ["waiting", text]
  if (members_draining) return ["waiting", `${pluralize(members_draining, "node")} draining`]
  if (health === "unknown") return ["waiting", "Nodes not checked"]
  return [health ? "completed" : "pending", members === 1 ? "1 node" : `${members} nodes, all up`]
}

export function ClusterStatus() {
  const { data, error } = useClusterQuery<ClusterSummary>("/v1/cluster", { gap_ms: 2000 })
  const health = useMemberHealth()
  const [status, text] = error
    ? ["failed", error.status ? "Unavailable" : "No response"]
    : healthOf(data, health)
  const problems = (Array.isArray(health) ? health : [])
    .flatMap(({ id, problems }) => problems.map((problem) => `${id}: ${problem.text}`))
    .slice(0, 5)
    .join("\n")
  const title = error?.message ?? (problems || data?.next || text)
  return (
    <a className="pill" href={href(["cluster"])} title={title.replaceAll("`", "")}>
      <span className={`status is-${status}`}>
        <i aria-hidden="true" />
        <span>{text}</span>
      </span>
    </a>
  )
}
