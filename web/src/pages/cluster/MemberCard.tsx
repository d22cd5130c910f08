/** A card with one node's status and actions. */

import type { MemberProblem } from "../../components/ClusterStatus"
import { formatEtaRange, count, duration, formatTime, ms, sentence } from "../../format"
import { useNow } from "../../live"
import { renderInlineCode, Fact, Collapsible } from "../../components/basics"
import { IfPermitted } from "../../session"
import type { ClusterSummary } from "../../shell"
import { MemberActions } from "./MemberActions"
import type { Partition } from "./partitionText"
import { type Member, nodeSentence, statusLabel } from "./types"

const SOON_MS = 14 * 86400_000

interface CardProps {
  member: Member
  /** Undefined while there is no leader, without which no action works. */
  cluster: ClusterSummary | undefined
  partitions: Partition[]
  problems: MemberProblem[]
  servesPage: boolean
  /** Whether a drill has silenced the node's region. The node is not down, and returns automatically. */
  isSilent: boolean
}

/** The node's name is its ID, as in the node's messages, the audit log and the CLI. */
function CardHeader({ member, status }: { member: Member; status: string }) {
  return (
    <>
      <header>
        <h2 className="mono">{member.id}</h2>
        <span className={`status is-${status}`}>
          <i aria-hidden="true" />
          {statusLabel(status)}
        </span>
      </header>
      <p className="hint">{member.address}</p>
    </>
  )
}

/** A card for a node whose current state cannot be fetched. */
export function LastKnownMemberCard({
  member,
  status,
  servesPage,
}: {
  member: Member
  status: string
  servesPage: boolean
}) {
  return (
    <article className={`card is-${status}`}>
      <CardHeader member={member} status={status} />
      {servesPage && (
        <p className="line">
          <span className="tag">serves this page</span>
        </p>
      )}
    </article>
  )
}

export function MemberCard({ member, cluster, partitions, problems, servesPage, isSilent }: CardProps) {
  const status = isSilent ? "silent" : member.status
  const now = useNow(60_000)
  const isLeader = member.vote === "leader" && !!cluster
  const role = { none: "worker", leader: "voter" }[member.vote as string] ?? member.vote
  const led = partitions.filter(({ name, leader_id }) => name !== "default" && leader_id === member.id)
  const expires = member.certificate_expires_at
  return (
    <article className={`card is-${status}`}>
      <CardHeader member={member} status={status} />
      <p className="line">
        {isLeader ? (
          <span className="tag current">{partitions.length > 1 ? "leader of default" : "leader"}</span>
        ) : (
          <span className="tag">{role}</span>
        )}
        {led.map(({ name }) => (
          <span key={name} className="tag current">
            leader of {name}
          </span>
        ))}
        {member.witness && (
          <span
            className="tag"
            title="A witness votes and stores the log. It runs no tasks and does not remain leader."
          >
            witness
          </span>
        )}
        {member.draining && <span className="tag">{member.drained ? "drained" : "draining"}</span>}
        {member.paused && (
          <span className="tag" title={member.paused_reason}>
            paused {member.paused_by && `by ${member.paused_by}`}
          </span>
        )}
        {servesPage && <span className="tag">serves this page</span>}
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
      {!isSilent &&
        status !== "down" &&
        problems.map(({ severity, text, what_to_do }) => (
          <p key={text} className={severity === "fail" ? "note bad" : "note wait"}>
            {renderInlineCode(`${sentence(text)} ${what_to_do}`)}
          </p>
        ))}
      {member.detail && !isSilent && (
        <p className={member.needed_for_majority ? "note wait" : "hint"}>
          {renderInlineCode(nodeSentence(member.detail))}
        </p>
      )}
      {member.slots > 0 && member.why_no_walls && (
        <p className="hint">Sandbox unavailable: {renderInlineCode(member.why_no_walls)}</p>
      )}
      <dl className="facts">
        {!member.witness && (
          <Fact name="Tasks / slots">
            {member.running ?? "?"} / {member.slots}
          </Fact>
        )}
        {member.expected_empty && <Fact name="Drain ETA">{formatEtaRange(member.expected_empty)}</Fact>}
        <Fact name="Log lag">{member.lag_entries === null ? "–" : count(member.lag_entries)}</Fact>
        <Fact name="Round trip">{member.rtt_ms === null ? "–" : `${member.rtt_ms.toFixed(1)} ms`}</Fact>
        <Fact name="Gossip">{member.gossip}</Fact>
        <Fact name="Version">{member.version}</Fact>
        {!member.witness && (
          <Fact name="Sandbox">{member.has_walls ? "yes" : member.has_walls === false ? "no" : "–"}</Fact>
        )}
        <Fact name="Joined">{formatTime(member.joined_at)}</Fact>
        {expires && (
          <Fact name="Certificate">
            <span className={ms(expires) - now < SOON_MS ? "bad" : ""}>
              {duration(ms(expires) - now)} left
            </span>
          </Fact>
        )}
      </dl>
      <Resources member={member} />
      {cluster && (
        <IfPermitted may="cluster:operate">
          <MemberActions member={member} cluster={cluster} isDown={status === "down"} />
        </IfPermitted>
      )}
    </article>
  )
}

const GIB = 2 ** 30
const RESOURCES = new Map([
  ["cpu", "CPU cores"],
  ["memory", "Memory"],
])

/** Shows the node's reserved and total capacity for steps that declare `resources`. */
function Resources({ member: { offered, reserved, limits, why_watched } }: { member: Member }) {
  if (!offered) return null
  const text = (name: string, amount = 0) => count(name === "memory" ? +(amount / GIB).toFixed(2) : amount)
  return (
    <>
      <h3>Resources (reserved / total)</h3>
      <dl className="facts">
        {Object.entries(offered).map(([name, amount]) => (
          <Fact key={name} name={RESOURCES.get(name) ?? name}>
            {reserved ? text(name, reserved[name]) : "?"} / {text(name, amount)}
            {name === "memory" && " GiB"}
          </Fact>
        ))}
        {limits && (
          <Fact name="Resource limits">
            {limits === "kernel" ? "enforced by the kernel" : "enforced by polling"}
          </Fact>
        )}
      </dl>
      {why_watched && (
        <Collapsible title="Why the kernel does not enforce limits">
          <p className="hint">{renderInlineCode(why_watched)}</p>
        </Collapsible>
      )}
    </>
  )
}
