/** A card with one node's status and actions. */

import { apiPath, post, send } from "../../api"
import { withConsent, postWithConsent } from "../../consent"
import type { MemberProblem } from "../../components/ClusterStatus"
import { formatEtaRange, count, duration, formatTime, ms, sentence } from "../../format"
import { useNow } from "../../live"
import { runWithToast, renderInlineCode, Fact, Collapsible, StatusMark } from "../../components/basics"
import { IfPermitted, usePermission } from "../../session"
import type { Member } from "./types"

const SOON_MS = 14 * 86400_000

interface CardProps {
  member: Member
  problems: MemberProblem[]
  servesPage: boolean
  /** Whether a drill has silenced the node's region. The node is not down, and returns automatically. */
  isSilent: boolean
  onDone: () => void
}

export function MemberCard({ member, problems, servesPage, isSilent, onDone }: CardProps) {
  const status = isSilent ? "silent" : member.status
  const now = useNow(60_000)
  const canOperate = usePermission("cluster:operate")
  const path = apiPath("cluster", "members", member.id)
  const run = (done: string, work: () => Promise<unknown>) => void runWithToast(done, work).then(onDone)
  const remove = () =>
    withConsent({}, (consent) =>
      send("DELETE", "reduce_fault_tolerance" in consent ? `${path}?reduce_fault_tolerance=1` : path),
    )
  const isGone = status === "down" || member.drained
  const expires = member.certificate_expires_at
  return (
    <article className={`card is-${status}`}>
      <header>
        <h2>{member.address}</h2>
        <StatusMark status={status} />
      </header>
      <p className="line">
        <span className={`tag ${member.vote === "leader" ? "current" : ""}`}>
          {member.vote === "none" ? "worker" : member.vote}
        </span>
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
        problems.map(({ severity, text, what_to_do }) => (
          <p key={text} className={severity === "fail" ? "note bad" : "note wait"}>
            {sentence(text)} {what_to_do}
          </p>
        ))}
      {member.detail && !isSilent && <p className="hint">{member.detail}</p>}
      {member.slots > 0 && member.why_no_walls && (
        <p className="hint">Sandbox unavailable: {member.why_no_walls}</p>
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
      {canOperate && (
        <footer className="line">
          {member.vote === "voter" && member.status === "up" && !member.witness && (
            <button
              onClick={() =>
                run("Leadership transferred", () => post("/v1/cluster/leadership", { to: member.id }))
              }
            >
              Make leader
            </button>
          )}
          {member.vote === "leader" && (
            <button onClick={() => run("Leadership transferred", () => post("/v1/cluster/leadership"))}>
              Transfer leadership
            </button>
          )}
          {member.draining ? (
            <button
              onClick={() => run("Stopped draining the node", () => post(`${path}/drain`, { on: false }))}
            >
              Stop draining
            </button>
          ) : (
            <button
              onClick={() =>
                run("Draining the node. It receives no new tasks.", () =>
                  postWithConsent(`${path}/drain`, { on: true }),
                )
              }
            >
              Drain
            </button>
          )}
          {!member.witness && (
            <button
              onClick={() =>
                run(member.paused ? "Node resumed" : "Node paused. It receives no new tasks.", () =>
                  post(`${path}/pause`, { on: !member.paused }),
                )
              }
            >
              {member.paused ? "Resume" : "Pause"}
            </button>
          )}
          {isGone && (
            <IfPermitted may="cluster:admin">
              <button className="danger" onClick={() => run("Node removed", remove)}>
                Remove node
              </button>
            </IfPermitted>
          )}
        </footer>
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
