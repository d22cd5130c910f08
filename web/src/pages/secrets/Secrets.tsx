/** Lists the tenant's secrets. The API never returns their values. */

import { Plus } from "lucide-react"
import { useMemo, useState } from "react"
import { CopyButton, Empty, ProblemNote } from "../../components/basics"
import { Count, Table } from "../../components/Table"
import { ago, formatTime } from "../../format"
import { useNow, useQuery } from "../../live"
import { updateQueryParams, useRoute } from "../../route"
import { usePermission } from "../../session"
import { DeleteSecretDialog, MasterKeyNote, referenceTo, type Secret, SecretDialog } from "./dialogs"
import { containsText } from "../../components/textSearch"
import "./page.css"

const idOf = ({ name }: Secret) => name

export default function Secrets() {
  const { query } = useRoute()
  const text = query.get("text") ?? ""
  const mayWrite = usePermission("workflows:write")
  const { data, error } = useQuery<{ secrets: Secret[] }>("/v1/secrets")
  // Only cluster admins may list the keys. Other users learn of a missing key when they save a secret.
  const { data: keys } = useQuery<{ master_key: string | null }>(
    usePermission("cluster:admin") ? "/v1/encryption" : null,
    { gap_ms: 5000 },
  )
  const [replacing, setReplacing] = useState<Secret>()
  const [deleting, setDeleting] = useState<Secret>()
  const now = useNow(5000)
  const rows = useMemo(() => data?.secrets.filter(({ name }) => containsText(name, text)) ?? [], [data, text])
  const close = () => {
    setReplacing(undefined)
    setDeleting(undefined)
    updateQueryParams({ new: undefined, name: undefined })
  }
  const createButton = mayWrite && (
    <button className="primary" onClick={() => updateQueryParams({ new: "1" })}>
      <Plus size={14} aria-hidden="true" /> Create secret
    </button>
  )
  const isEmpty = data?.secrets.length === 0
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Secrets</h1>
        {!isEmpty && createButton}
      </header>
      {keys && !keys.master_key && <MasterKeyNote />}
      {!isEmpty && (
        <div className="filters">
          <input
            type="search"
            data-filter=""
            placeholder="Filter by name"
            aria-label="Filter by name"
            value={text}
            onChange={({ target }) => updateQueryParams({ text: target.value })}
          />
        </div>
      )}
      <ProblemNote problem={error} />
      {isEmpty ? (
        <Empty title="No secrets yet">
          <p>Secrets give steps passwords and API keys. They are encrypted, and nobody can view them.</p>
          {createButton}
        </Empty>
      ) : data && !rows.length ? (
        <Empty title="No matching secrets">
          <button onClick={() => updateQueryParams({ text: undefined })}>Clear filters</button>
        </Empty>
      ) : (
        <Table
          label="Secrets"
          className="secret-list"
          rows={rows}
          id={idOf}
          onOpen={(secret) => mayWrite && setReplacing(secret)}
          head={["Name", "Stored in", "Updated", "Actions"].map((title) => (
            <span key={title} role="columnheader">
              {title}
            </span>
          ))}
          cells={(secret) => (
            <>
              <span role="gridcell" className="secret-name">
                <span className="mono" title={secret.name}>
                  {secret.name}
                </span>
                <CopyButton text={referenceTo(secret.name)} label={`Copy ${referenceTo(secret.name)}`} />
              </span>
              <span role="gridcell" title={secret.place ?? undefined}>
                {secret.place ? <code>{secret.place}</code> : "Cluster (encrypted)"}
              </span>
              <span role="gridcell" title={formatTime(secret.changed_at)}>
                {ago(secret.changed_at, now)}
              </span>
              <span role="gridcell" className="rest">
                {mayWrite && (
                  <>
                    <button aria-label={`Replace ${secret.name}`} onClick={() => setReplacing(secret)}>
                      Replace
                    </button>
                    <button
                      className="danger"
                      aria-label={`Delete ${secret.name}`}
                      onClick={() => setDeleting(secret)}
                    >
                      Delete
                    </button>
                  </>
                )}
              </span>
            </>
          )}
        />
      )}
      <Count of="secret" rows={rows.length} hasMore={false} first="first" />
      {mayWrite && data && (replacing || query.has("new")) && (
        <SecretDialog
          replacing={replacing}
          suggestedName={query.get("name") ?? ""}
          existing={data.secrets}
          onClose={close}
        />
      )}
      {deleting && <DeleteSecretDialog secret={deleting} onClose={close} />}
    </div>
  )
}
