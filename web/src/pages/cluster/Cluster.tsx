/** The cluster page, which shows each node's role, region and latency, and lets operators drain nodes. */

import { Plus } from "lucide-react"
import { useEffect, useState } from "react"
import { count } from "../../format"
import { usePolling, useQuery } from "../../live"
import { useResubmittedBody } from "../../components/tokenRequests"
import { Fact, ProblemNote } from "../../components/basics"
import { useMemberHealth } from "../../components/ClusterStatus"
import { updateQueryParams, useRoute } from "../../route"
import { usePermission } from "../../session"
import type { ClusterSummary } from "../../shell"
import { PastDrills } from "./Drills"
import { JoinDialog } from "./JoinDialog"
import { MemberCard } from "./MemberCard"
import { NodeMap } from "./NodeMap"
import { Partitions } from "./Partitions"
import { RegionSection, RegionTable } from "./Regions"
import type { Member, Regions } from "./types"
import "./page.css"

export default function ClusterPage() {
  const { data: cluster, error } = useQuery<ClusterSummary & { term: number; commit_index: number }>(
    "/v1/cluster",
  )
  const { data, error: membersError, reload } = useQuery<{ members: Member[] }>("/v1/cluster/members")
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
  const regionsQuery = useQuery<Regions>(hasRegions ? "/v1/regions" : null, { gap_ms: 1000 })
  usePolling(regionsQuery.reload, 2000, hasRegions)
  const regions = regionsQuery.data?.regions.length ? regionsQuery.data : undefined
  const silent = regions?.regions.find(({ status }) => status === "silent")
  const onDone = () => {
    reload()
    regionsQuery.reload()
  }
  const cards = (shown: Member[]) => (
    <div className="cards">
      {shown.map((member) => (
        <MemberCard
          key={member.id}
          member={member}
          problems={problemsOf(member.id)}
          isSilent={!!silent && member.region === silent.name}
          servesPage={member.id === cluster?.answered_by}
          onDone={onDone}
        />
      ))}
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
        {isAdmin && (
          <button onClick={() => setAdding(true)}>
            <Plus size={14} aria-hidden="true" /> Add a node…
          </button>
        )}
      </header>
      <ProblemNote problem={error ?? regionsQuery.error} />
      {cluster && (
        <div className="overview">
          <dl className="facts">
            <div className="fact big">
              <dt>Fault tolerance</dt>
              <dd>
                {cluster.losses_survived} {cluster.losses_survived === 1 ? "voter" : "voters"}
              </dd>
            </div>
            <Fact name="Voters">
              {cluster.voters_live} of {cluster.voters} up
            </Fact>
            <Fact name="Nodes">
              {cluster.members_up} of {cluster.members} up
            </Fact>
            <Fact name="Raft term">{cluster.term}</Fact>
            <Fact name="Raft log">{count(cluster.commit_index)} entries</Fact>
            <Fact name="Active executions">{count(cluster.executions_live)}</Fact>
            <Fact name="Tasks">
              {count(cluster.tasks_running ?? 0)} running, {count(cluster.tasks_queued ?? 0)} queued
            </Fact>
            <Fact name="Task slots">{cluster.slots}</Fact>
          </dl>
          <NodeMap members={members} />
        </div>
      )}
      {cluster?.next && !silent && <p className="note">{cluster.next}</p>}
      {regions && <RegionTable view={regions} onDone={onDone} />}
      {regions
        ? names.map((name) => (
            <RegionSection key={name} name={name} view={regions} onDone={onDone}>
              {cards(members.filter(({ region = "" }) => region === name))}
            </RegionSection>
          ))
        : cards(members)}
      <Partitions regions={names.filter(Boolean)} />
      {regions && <PastDrills view={regions} />}
      {isAdding && (
        <JoinDialog
          address={members.find(({ vote }) => vote === "leader")?.address ?? ""}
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
