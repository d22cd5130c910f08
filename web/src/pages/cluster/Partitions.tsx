/** Lists the partitions and the tenants that live in them, and lets admins create partitions and move tenants. */

import { useState } from "react"
import { apiPath, send } from "../../api"
import { Dialog, ProblemNote, renderInlineCode, runWithToast } from "../../components/basics"
import { Form } from "../../components/Form"
import { count, sentence } from "../../format"
import { usePolling, useQuery } from "../../live"
import { usePermission } from "../../session"
import { CreatePartitionDialog, MoveTenantDialog } from "./PartitionDialogs"
import { describeMove, describeVoters, isMoving, type Partition, type Tenant } from "./partitionText"
import { milliseconds } from "./types"

const SURVIVES = { region: "a region", node: "a node", nothing: "nothing" }
const TENANTS_SHOWN = 200

type OpenDialog = { kind: "create" } | { kind: "move"; tenant: string } | { kind: "delete"; name: string }

export function Partitions({ regions }: { regions: string[] }) {
  const partitionsQuery = useQuery<{ partitions: Partition[] }>("/v1/cluster/partitions", { live: false })
  const partitions = partitionsQuery.data?.partitions ?? []
  const hasSeveral = partitions.length > 1
  const tenantsQuery = useQuery<{ tenants: Tenant[]; cursor: string | null }>(
    hasSeveral ? `/v1/tenants?limit=${TENANTS_SHOWN}` : null,
    { live: false },
  )
  const tenants = tenantsQuery.data?.tenants ?? []
  const reload = () => {
    partitionsQuery.reload()
    tenantsQuery.reload()
  }
  usePolling(partitionsQuery.reload, 2000, hasSeveral)
  usePolling(tenantsQuery.reload, 2000, hasSeveral)
  const isAdmin = usePermission("cluster:admin")
  const [dialog, setDialog] = useState<OpenDialog>()
  const close = () => {
    setDialog(undefined)
    reload()
  }
  const cancelMove = (tenant: string) =>
    void runWithToast(`Abandoning the move of ${tenant}`, () =>
      send("DELETE", apiPath("tenants", tenant, "move")),
    ).then(reload)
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
      <ProblemNote problem={partitionsQuery.error ?? tenantsQuery.error} />
      {hasSeveral ? (
        <PartitionTable
          partitions={partitions}
          onDelete={isAdmin ? (name) => setDialog({ kind: "delete", name }) : undefined}
        />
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
                          <button onClick={() => cancelMove(each.tenant)}>Cancel move</button>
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
      {dialog?.kind === "delete" && <DeleteDialog name={dialog.name} onClose={close} />}
    </section>
  )
}

function PartitionTable({
  partitions,
  onDelete,
}: {
  partitions: Partition[]
  onDelete?: (name: string) => void
}) {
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
              {onDelete && <th>Actions</th>}
            </tr>
          </thead>
          <tbody>
            {partitions.map((each) => (
              <tr key={each.name}>
                <th scope="row">{each.name}</th>
                <td title={each.leader_id ?? undefined}>{each.leader_region ?? each.leader_id ?? "?"}</td>
                <td>{describeVoters(each)}</td>
                <td>{each.survives ? SURVIVES[each.survives] : "?"}</td>
                <td>{each.within.join(", ") || "–"}</td>
                <td>{each.commit_ms === null ? "?" : milliseconds(each.commit_ms)}</td>
                <td>{each.tenants === null ? "?" : count(each.tenants)}</td>
                <td>{each.executions_live === null ? "?" : count(each.executions_live)}</td>
                {onDelete && (
                  <td>
                    {each.name !== "default" && each.tenants === 0 && (
                      <button onClick={() => onDelete(each.name)}>Delete…</button>
                    )}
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

function DeleteDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const remove = async () => {
    await send("DELETE", apiPath("cluster", "partitions", name))
    return `Deleted the partition ${name}`
  }
  return (
    <Dialog title={`Delete the partition ${name}`} onClose={onClose}>
      <Form work={remove} onDone={onClose}>
        <p>
          Every node deletes the partition's files, including the records of its audit log that are not
          archived.
        </p>
        <footer>
          <button className="primary">Delete</button>
        </footer>
      </Form>
    </Dialog>
  )
}
