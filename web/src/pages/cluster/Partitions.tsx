/** Lists the partitions and the tenants that live in them, and lets admins create partitions and move tenants. */

import { useState } from "react"
import { apiPath, send } from "../../api"
import { ProblemNote, renderInlineCode } from "../../components/basics"
import { useClusterQuery } from "../../components/ClusterStatus"
import { ActionButton } from "../../components/Confirmation"
import { count, sentence } from "../../format"
import { usePermission } from "../../session"
import { CreatePartitionDialog, MoveTenantDialog } from "./PartitionDialogs"
import { describeMove, describeVoters, isMoving, type Partition, type Tenant } from "./partitionText"
import { milliseconds } from "./types"

const SURVIVES = { region: "a region", node: "a node", nothing: "nothing" }
const TENANTS_SHOWN = 200

type OpenDialog = { kind: "create" } | { kind: "move"; tenant: string }

export function Partitions({ partitions, regions }: { partitions: Partition[]; regions: string[] }) {
  const hasSeveral = partitions.length > 1
  const hasLeader = !!partitions[0]?.leader_id // The partition `default` stores the list of tenants.
  const tenantsQuery = useClusterQuery<{ tenants: Tenant[]; cursor: string | null }>(
    hasSeveral && hasLeader ? `/v1/tenants?limit=${TENANTS_SHOWN}` : null,
    { gap_ms: 1000, poll_ms: 2000 },
  )
  const tenants = tenantsQuery.data?.tenants ?? []
  const isAdmin = usePermission("cluster:admin") && hasLeader
  const [dialog, setDialog] = useState<OpenDialog>()
  const close = () => setDialog(undefined)
  if (!partitions.length) return null
  return (
    <section className="region" aria-label="Partitions">
      <header className="line">
        <h2>Partitions</h2>
        {isAdmin && (
          <span className="line doings">
            <button onClick={() => setDialog({ kind: "create" })}>Create partition…</button>
            {hasSeveral && (
              <button onClick={() => setDialog({ kind: "move", tenant: "" })}>Move a tenant…</button>
            )}
          </span>
        )}
      </header>
      <ProblemNote problem={tenantsQuery.error} />
      {hasSeveral ? (
        <PartitionTable partitions={partitions} isAdmin={isAdmin} />
      ) : (
        <p className="hint">
          All tenants share one leader. Create a partition to give some of them their own leader, or to keep
          their data in one region.
        </p>
      )}
      {tenants.length > 0 && (
        <div className="across" tabIndex={0} role="group" aria-label="Tenants outside the default partition">
          <table className="plain">
            <thead>
              <tr>
                <th>Tenant</th>
                <th>Partition</th>
                <th>Move</th>
                {isAdmin && <th>Actions</th>}
              </tr>
            </thead>
            <tbody>
              {tenants.map((each) => (
                <tr key={each.tenant}>
                  <th scope="row">{each.tenant}</th>
                  <td>{each.partition}</td>
                  <td>{describeMove(each)}</td>
                  {isAdmin && (
                    <td>
                      {!isMoving(each) ? (
                        <button onClick={() => setDialog({ kind: "move", tenant: each.tenant })}>
                          Move…
                        </button>
                      ) : (
                        each.partition !== each.move?.target && (
                          <ActionButton
                            done={`Abandoning the move of ${each.tenant}`}
                            work={() => send("DELETE", apiPath("tenants", each.tenant, "move"))}
                            confirm={{
                              title: `Cancel the move of ${each.tenant}?`,
                              button: "Cancel move",
                              dismiss: "Keep moving",
                              children: (
                                <p>
                                  The tenant stays in {each.partition}. The data that was copied to{" "}
                                  {each.move?.target} is deleted.
                                </p>
                              ),
                            }}
                          >
                            Cancel move…
                          </ActionButton>
                        )
                      )}
                    </td>
                  )}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      {tenantsQuery.data?.cursor && (
        <p className="hint">
          {renderInlineCode(
            `Only the first ${TENANTS_SHOWN} are shown. \`thaiyyal-node tenants list\` shows all.`,
          )}
        </p>
      )}
      {dialog?.kind === "create" && <CreatePartitionDialog regions={regions} onClose={close} />}
      {dialog?.kind === "move" && (
        <MoveTenantDialog tenant={dialog.tenant} partitions={partitions} onClose={close} />
      )}
    </section>
  )
}

function PartitionTable({ partitions, isAdmin }: { partitions: Partition[]; isAdmin: boolean }) {
  const warnings = partitions.flatMap(({ problem, within, as_requested, does_not_survive }) =>
    problem
      ? [sentence(problem)]
      : does_not_survive && (within.length || !as_requested)
        ? [does_not_survive]
        : [],
  )
  return (
    <>
      <div className="across" tabIndex={0} role="group" aria-label="Partitions and their voters">
        <table className="plain">
          <thead>
            <tr>
              <th>Partition</th>
              <th>Leader</th>
              <th>Voters</th>
              <th>Survives</th>
              <th>Data stays in</th>
              <th>Commit latency</th>
              <th>Tenants</th>
              <th>Active executions</th>
              {isAdmin && <th>Actions</th>}
            </tr>
          </thead>
          <tbody>
            {partitions.map((each) => (
              <tr key={each.name}>
                <th scope="row">{each.name}</th>
                <td>
                  {each.leader_id ? <span className="mono">{each.leader_id}</span> : "no response"}
                  {each.leader_region && ` in ${each.leader_region}`}
                </td>
                <td>{describeVoters(each)}</td>
                <td>{each.survives ? SURVIVES[each.survives] : "?"}</td>
                <td>{each.within.join(", ") || "–"}</td>
                <td>{each.commit_ms === null ? "?" : milliseconds(each.commit_ms)}</td>
                <td>{each.tenants === null ? "?" : count(each.tenants)}</td>
                <td>{each.executions_live === null ? "?" : count(each.executions_live)}</td>
                {isAdmin && (
                  <td>
                    {each.name !== "default" && each.tenants === 0 && <DeleteButton name={each.name} />}
                  </td>
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {warnings.map((text) => (
        <p key={text} className="note wait">
          {renderInlineCode(text)}
        </p>
      ))}
    </>
  )
}

const DeleteButton = ({ name }: { name: string }) => (
  <ActionButton
    done={`Deleted the partition ${name}`}
    work={() => send("DELETE", apiPath("cluster", "partitions", name))}
    confirm={{
      title: `Delete the partition ${name}?`,
      button: "Delete",
      children: (
        <p>
          Every node deletes the partition's files, including the records of its audit log that are not
          archived. You cannot undo this.
        </p>
      ),
    }}
  >
    Delete…
  </ActionButton>
)
