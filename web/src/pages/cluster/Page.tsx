/** The nodes: who leads, who votes, how far each is, and moving work off one. */

import { Network, Plus } from "lucide-react"
import { useState } from "react"
import type { Page } from ".."
import { at, type Expected, post, send } from "../../api"
import { between, count, duration, moment, ms } from "../../format"
import { useNow, useQuery } from "../../live"
import { makeToken, useAgain } from "../../parts/again"
import { attempt, coded, CopyButton, Dialog, Fact, Fold, ProblemNote, StatusMark } from "../../parts/basics"
import { Form } from "../../parts/Form"
import { refine } from "../../route"
import { If, useMay } from "../../session"
import type { ClusterFacts } from "../../shell"
import { NodeMap } from "./NodeMap"
import "./page.css"

export const page: Page = { place: 50, title: "Cluster", key: "c", icon: Network, may: "cluster:read" }

export interface Member {
  id: string
  address: string
  api_address: string
  role: "voter" | "worker"
  vote: "leader" | "voter" | "learner" | "standby" | "none"
  status: string
  gossip: string
  draining: boolean
  drained: boolean
  expected_empty?: Expected | null
  version: string
  slots: number
  running: number | null
  queues: string[] | null
  labels: Record<string, string>
  joined_at: string
  lag_entries: number | null
  rtt_ms: number | null
  detail: string
  paused: boolean
  paused_by: string
  paused_reason: string
  certificate_expires_at?: string | null
  has_walls?: boolean | null
  why_no_walls?: string
  /** To steps with `resources`: `cpu` in processors, `memory` in bytes, and what is counted. */
  offered?: Record<string, number> | null
  reserved?: Record<string, number> | null
  limits?: "kernel" | "watched" | null
  why_watched?: string
}

const SOON_MS = 14 * 86400_000

export default function ClusterPage() {
  const { data: cluster, error } = useQuery<ClusterFacts & { term: number; commit_index: number }>(
    "/v1/cluster",
  )
  const { data, reload } = useQuery<{ members: Member[] }>("/v1/cluster/members")
  const [isAdding, setAdding] = useState(!!useAgain())
  const members = data?.members ?? []
  return (
    <div className="page">
      <header className="top">
        <h1>Cluster</h1>
        <If may="cluster:admin">
          <button onClick={() => setAdding(true)}>
            <Plus size={14} aria-hidden="true" /> Add a node…
          </button>
        </If>
      </header>
      <ProblemNote problem={error} />
      {cluster && (
        <div className="overview">
          <dl className="facts">
            <div className="fact big">
              <dt>Survives the loss of</dt>
              <dd>
                {cluster.losses_survived} {cluster.losses_survived === 1 ? "voter" : "voters"}
              </dd>
            </div>
            <Fact name="Voters">
              {cluster.voters_live} of {cluster.voters} live
            </Fact>
            <Fact name="Nodes">
              {cluster.members_up} of {cluster.members} up
            </Fact>
            <Fact name="Term">{cluster.term}</Fact>
            <Fact name="Log">{count(cluster.commit_index)} entries</Fact>
            <Fact name="Live executions">{count(cluster.executions_live)}</Fact>
            <Fact name="Tasks">
              {count(cluster.tasks_running ?? 0)} running, {count(cluster.tasks_queued ?? 0)} queued
            </Fact>
            <Fact name="Slots">{cluster.slots}</Fact>
          </dl>
          <NodeMap members={members} />
        </div>
      )}
      {cluster?.next && <p className="note">{cluster.next}</p>}
      <div className="cards">
        {members.map((member) => (
          <MemberCard
            key={member.id}
            member={member}
            isAsked={member.id === cluster?.answered_by}
            onDone={reload}
          />
        ))}
      </div>
      {isAdding && (
        <JoinDialog
          address={members.find(({ vote }) => vote === "leader")?.address ?? ""}
          onClose={() => {
            setAdding(false)
            refine({ again: undefined })
          }}
        />
      )}
    </div>
  )
}

function MemberCard({ member, isAsked, onDone }: { member: Member; isAsked: boolean; onDone: () => void }) {
  const now = useNow(60_000)
  const canOperate = useMay("cluster:operate")
  const path = at("cluster", "members", member.id)
  const run = (done: string, work: () => Promise<unknown>) => void attempt(done, work).then(onDone)
  const isGone = member.status === "down" || member.drained
  const expires = member.certificate_expires_at
  return (
    <article className={`card is-${member.status}`}>
      <header>
        <h2>{member.address}</h2>
        <StatusMark status={member.status} />
      </header>
      <p className="line">
        <span className={`tag ${member.vote === "leader" ? "current" : ""}`}>
          {member.vote === "none" ? "worker" : member.vote}
        </span>
        {member.draining && <span className="tag">{member.drained ? "drained" : "draining"}</span>}
        {member.paused && (
          <span className="tag" title={member.paused_reason}>
            paused {member.paused_by && `by ${member.paused_by}`}
          </span>
        )}
        {isAsked && <span className="tag">serves this page</span>}
        {Object.entries(member.labels).map(([name, value]) => (
          <span key={name} className="tag">
            {name}={value}
          </span>
        ))}
        {member.queues?.map((queue) => (
          <span key={queue} className="tag">
            queue {queue}
          </span>
        ))}
      </p>
      {member.detail && <p className="hint">{member.detail}</p>}
      {member.slots > 0 && member.why_no_walls && <p className="hint">No walls: {member.why_no_walls}</p>}
      <dl className="facts">
        <Fact name="Tasks / slots">
          {member.running ?? "?"} / {member.slots}
        </Fact>
        {member.expected_empty && <Fact name="Expected empty">{between(member.expected_empty)}</Fact>}
        <Fact name="Behind">{member.lag_entries === null ? "–" : count(member.lag_entries)}</Fact>
        <Fact name="Round trip">{member.rtt_ms === null ? "–" : `${member.rtt_ms.toFixed(1)} ms`}</Fact>
        <Fact name="Gossip">{member.gossip}</Fact>
        <Fact name="Version">{member.version}</Fact>
        <Fact name="Walls">{member.has_walls ? "yes" : member.has_walls === false ? "no" : "–"}</Fact>
        <Fact name="Since">{moment(member.joined_at)}</Fact>
        {expires && (
          <Fact name="Certificate">
            <span className={ms(expires) - now < SOON_MS ? "bad" : ""}>
              {duration(ms(expires) - now)} left
            </span>
          </Fact>
        )}
      </dl>
      <Resources member={member} />
      {canOperate && (
        <footer className="line">
          {member.vote === "voter" && member.status === "up" && (
            <button
              onClick={() => run("It leads now", () => post("/v1/cluster/leadership", { to: member.id }))}
            >
              Make it lead
            </button>
          )}
          {member.vote === "leader" && (
            <button onClick={() => run("Another node leads", () => post("/v1/cluster/leadership"))}>
              Hand over
            </button>
          )}
          {member.draining ? (
            <button onClick={() => run("It gets tasks again", () => post(`${path}/drain`, { on: false }))}>
              Stop draining
            </button>
          ) : (
            <button
              onClick={() =>
                run("It gets no new tasks, and hands over what it holds", () =>
                  post(`${path}/drain`, { on: true }),
                )
              }
            >
              Drain
            </button>
          )}
          <button
            onClick={() =>
              run(member.paused ? "It gets tasks again" : "It gets no new tasks, and stays", () =>
                post(`${path}/pause`, { on: !member.paused }),
              )
            }
          >
            {member.paused ? "Resume" : "Pause"}
          </button>
          {isGone && (
            <If may="cluster:admin">
              <button className="danger" onClick={() => run("Forgotten", () => send("DELETE", path))}>
                Forget it
              </button>
            </If>
          )}
        </footer>
      )}
    </article>
  )
}

const GIB = 2 ** 30
const RESOURCES = new Map([
  ["cpu", "Processors"],
  ["memory", "Memory"],
])

/** What steps with `resources` have there, of what it offers them. */
function Resources({ member: { offered, reserved, limits, why_watched } }: { member: Member }) {
  if (!offered) return null
  const text = (name: string, amount = 0) => count(name === "memory" ? +(amount / GIB).toFixed(2) : amount)
  return (
    <>
      <h3>Reserved / offered</h3>
      <dl className="facts">
        {Object.entries(offered).map(([name, amount]) => (
          <Fact key={name} name={RESOURCES.get(name) ?? name}>
            {reserved ? text(name, reserved[name]) : "?"} / {text(name, amount)}
            {name === "memory" && " GiB"}
          </Fact>
        ))}
        {limits && <Fact name="Limits">{limits === "kernel" ? "held by the kernel" : "watched"}</Fact>}
      </dl>
      {why_watched && (
        <Fold title="Why limits are only watched">
          <p className="hint">{coded(why_watched)}</p>
        </Fold>
      )}
    </>
  )
}

/** A join token, as the command to run on the other host. It is shown once. */
function JoinDialog({ address, onClose }: { address: string; onClose: () => void }) {
  const [role, setRole] = useState(useAgain<{ role: string }>()?.role ?? "any")
  const [token, setToken] = useState<string>()
  const command = `thaiyyal-node start --join ${address} --token ${token}${role === "worker" ? " --role worker" : ""}`
  const make = async () => {
    const body = { role, note: "from the console" }
    setToken(await makeToken("/v1/cluster/tokens", body))
    return "Token made"
  }
  return (
    <Dialog title="Add a node" onClose={onClose} wide={!!token}>
      {token ? (
        <>
          <p>
            Run this on the new host within an hour. The token is good for one node, and is not shown again.
          </p>
          <pre className="command">{command}</pre>
          <footer>
            <CopyButton text={command} label="Copy the command" />
          </footer>
        </>
      ) : (
        <Form onDone={() => {}} work={make}>
          <div className="field">
            <label htmlFor="role">It may</label>
            <select id="role" value={role} onChange={(event) => setRole(event.target.value)}>
              <option value="any">hold the log and run tasks</option>
              <option value="worker">run tasks only</option>
            </select>
          </div>
          <footer>
            <button className="primary">Make a token</button>
          </footer>
        </Form>
      )}
    </Dialog>
  )
}
