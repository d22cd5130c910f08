/** The buttons of a node's card. */

import { apiPath, post, send } from "../../api"
import { ActionButton } from "../../components/Confirmation"
import { postWithConsent, withConsent } from "../../consent"
import { pluralize } from "../../format"
import { IfPermitted } from "../../session"
import type { ClusterSummary } from "../../shell"
import type { Member } from "./types"

interface MemberActionsProps {
  member: Member
  cluster: ClusterSummary
  isDown: boolean
}

export function MemberActions({ member, cluster, isDown }: MemberActionsProps) {
  const path = apiPath("cluster", "members", member.id)
  const remove = () =>
    withConsent({}, (consent) =>
      send("DELETE", "reduce_fault_tolerance" in consent ? `${path}?reduce_fault_tolerance=1` : path),
    )
  const name = (
    <>
      <b>{member.id}</b> at {member.address}
    </>
  )
  return (
    <footer className="line">
      {member.vote === "voter" && member.status === "up" && !member.witness && !member.draining && (
        <ActionButton
          done="Leadership transferred"
          work={() => post("/v1/cluster/leadership", { to: member.id })}
        >
          Make leader
        </ActionButton>
      )}
      {member.vote === "leader" && cluster.voters > 1 && (
        <ActionButton done="Leadership transferred" work={() => post("/v1/cluster/leadership")}>
          Transfer leadership
        </ActionButton>
      )}
      {member.draining ? (
        <ActionButton
          key="undrain"
          done="Stopped draining the node"
          work={() => post(`${path}/drain`, { on: false })}
        >
          Stop draining
        </ActionButton>
      ) : (
        cluster.members > 1 && (
          <ActionButton
            key="drain"
            done="Draining the node. It receives no new tasks."
            work={() => postWithConsent(`${path}/drain`, { on: true })}
            confirm={{
              title: "Drain this node?",
              button: "Drain",
              isSafe: true,
              children: (
                <>
                  <p>
                    {name} finishes its tasks, and gets no new ones until you stop draining it.
                    {member.vote === "leader" && " Another node becomes the leader."}
                  </p>
                  <VoterWarning member={member} cluster={cluster} />
                </>
              ),
            }}
          >
            Drain…
          </ActionButton>
        )
      )}
      {!member.witness && (
        <ActionButton
          done={member.paused ? "Node resumed" : "Node paused. It receives no new tasks."}
          work={() => post(`${path}/pause`, { on: !member.paused })}
        >
          {member.paused ? "Resume" : "Pause"}
        </ActionButton>
      )}
      {(isDown || member.drained) && (
        <IfPermitted may="cluster:admin">
          <ActionButton
            className="danger"
            done="Node removed"
            work={remove}
            confirm={{
              title: "Remove this node?",
              button: "Remove node",
              children: (
                <>
                  <p>
                    {name} is removed from the cluster. <b>You cannot undo this.</b> Its host can return only
                    as a new node, with an empty data directory and a new join token.
                  </p>
                  <p>If you can restart the node, do that instead.</p>
                </>
              ),
            }}
          >
            Remove node…
          </ActionButton>
        </IfPermitted>
      )}
    </footer>
  )
}

/** Says what stopping a running voter costs, because that is the usual purpose of a drain. */
function VoterWarning({ member, cluster }: { member: Member; cluster: ClusterSummary }) {
  if (member.status !== "up" || !["leader", "voter"].includes(member.vote)) return null
  const left = cluster.losses_survived - 1
  return (
    <p className="note wait">
      {cluster.voters === 1
        ? "This node is the only voter."
        : `This node is one of ${cluster.voters} voters.`}{" "}
      {left < 0
        ? "Stopping it now would stop the cluster."
        : `While it is stopped, the cluster ${left ? `survives the loss of only ${pluralize(left, "more voter")}` : "cannot survive the loss of another voter"}.`}{" "}
      Do not stop it before its card says “drained”.
    </p>
  )
}
