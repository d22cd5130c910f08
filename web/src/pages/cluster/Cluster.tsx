/** The cluster page, which shows each node's role, region and latency, and lets operators drain nodes. */

import { Plus } from "lucide-react"
import { useEffect, useState } from "react"
import { useResubmittedBody } from "../../components/tokenRequests"
import { ProblemNote, renderInlineCode } from "../../components/basics"
import { useClusterQuery, useMemberHealth } from "../../components/ClusterStatus"
import { updateQueryParams, useRoute } from "../../route"
import { usePermission } from "../../session"
import { PastDrills, RunningDrill } from "./Drills"
import { JoinDialog } from "./JoinDialog"
import { LastKnownMemberCard, MemberCard } from "./MemberCard"
import { type ClusterDetails, Overview } from "./Overview"
import { Partitions } from "./Partitions"
import type { Partition } from "./partitionText"
import { RegionSection, RegionTable } from "./Regions"
import { type Member, nodeSentence, type Regions, runningDrill } from "./types"
import "./page.css"

export default function ClusterPage() {
  const { data: cluster, error } = useClusterQuery<ClusterDetails>("/v1/cluster")
  const { data, error: membersError } = useClusterQuery<{ members: Member[] }>("/v1/cluster/members")
  const partitionsQuery = useClusterQuery<{ partitions: Partition[] }>("/v1/cluster/partitions", {
    gap_ms: 2000,
  })
  const [isAdding, setAdding] = useState(!!useResubmittedBody())
  const isAdmin = usePermission("cluster:admin")
  const isAddRequested = useRoute().query.get("add") === "1" && isAdmin
  useEffect(() => {
    if (isAddRequested) setAdding(true)
  }, [isAddRequested])
  const members = data?.members ?? []
  const health = useMemberHealth()
  const problemsOf = (id: string) =>
    (Array.isArray(health) && health.find((each) => each.id === id)?.problems) || []
  // Without a leader, a worker cannot list the members but can still list the regions.
  const hasRegions = members.some(({ region }) => region) || membersError?.status === 503
  const regionsQuery = useClusterQuery<Regions>(hasRegions ? "/v1/regions" : null, {
    gap_ms: 1000,
    poll_ms: 2000,
  })
  // After an error, a query still has its last result, which must not be shown as the current state.
  const outage = error ?? membersError
  const isUnreachable = outage?.status === 0
  const lastRegions = regionsQuery.data?.regions.length ? regionsQuery.data : undefined
  const regions = isUnreachable || regionsQuery.error ? undefined : lastRegions
  const drill = lastRegions && runningDrill(lastRegions)
  const partitions = (!outage && !partitionsQuery.error && partitionsQuery.data?.partitions) || []
  const silent = regions?.regions.find(({ status }) => status === "silent")
  const leader = outage || !cluster?.leader_id ? undefined : members.find(({ vote }) => vote === "leader")
  const cards = (shown: Member[]) => (
    <div className="cards">
      {shown.map((member) => {
        const servesPage = member.id === cluster?.answered_by
        const status = servesPage && isUnreachable ? "deaf" : "unknown"
        return outage ? (
          <LastKnownMemberCard key={member.id} member={member} status={status} servesPage={servesPage} />
        ) : (
          <MemberCard
            key={member.id}
            member={member}
            cluster={leader && cluster}
            partitions={partitions}
            problems={problemsOf(member.id)}
            isSilent={!!silent && member.region === silent.name}
            servesPage={servesPage}
          />
        )
      })}
    </div>
  )
  const names = [
    ...new Set([
      ...(regions?.regions.map(({ name }) => name) ?? []),
      ...members.map(({ region = "" }) => region),
    ]),
  ]
  return (
    <div className="page">
      <header className="top">
        <h1>Cluster</h1>
        {isAdmin && leader && (
          <button onClick={() => setAdding(true)}>
            <Plus size={14} aria-hidden="true" /> Add a node…
          </button>
        )}
      </header>
      <ProblemNote problem={outage ?? regionsQuery.error ?? partitionsQuery.error} />
      {!cluster && !outage && <p className="hint">Loading…</p>}
      {cluster && !outage && <Overview cluster={cluster} members={members} />}
      {cluster?.next && !outage && !silent && (
        <p className={cluster.leader_id ? "note" : "note bad"}>
          {renderInlineCode(nodeSentence(cluster.next))}
        </p>
      )}
      {drill && <RunningDrill drill={drill} isHere={lastRegions.answered_in === drill.region} />}
      {regions && <RegionTable view={regions} />}
      {regions
        ? names.map((name) => (
            <RegionSection key={name} name={name} view={regions}>
              {cards(members.filter(({ region = "" }) => region === name))}
            </RegionSection>
          ))
        : cards(members)}
      <Partitions partitions={partitions} regions={names.filter(Boolean)} />
      {regions && <PastDrills view={regions} />}
      {isAdding && (
        <JoinDialog
          address={members.find(({ status }) => status === "up")?.address ?? ""}
          regions={names.filter(Boolean)}
          onClose={() => {
            setAdding(false)
            updateQueryParams({ again: undefined, add: undefined })
          }}
        />
      )}
    </div>
  )
}
