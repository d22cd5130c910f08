/** Temporary role grants and their reasons. Access managers create them, and anyone can request one. */

import { useState } from "react"
import { apiPath, post, send } from "../../api"
import { ago, duration, formatUtcTime, ms } from "../../format"
import { useNow, useQuery } from "../../live"
import { Dialog, Empty, ProblemNote } from "../../components/basics"
import { ActionButton } from "../../components/Confirmation"
import { Form } from "../../components/Form"
import { SelectField, TextField } from "../../components/fields/SimpleFields"
import { Count, Table } from "../../components/Table"
import { TextArea } from "../../components/fields/TextArea"
import { updateQueryParams } from "../../route"
import { nameOf, usePermission } from "../../session"
import { DeployWarnings } from "./DeployWarnings"
import { type Grant, ROLE_OPTIONS } from "./permissions"
import { Suspended } from "./Suspended"

const NONE: Grant[] = []
/**
 * Return the rules or workflows that a grant applies to.
 *
 * A grant that results from an urgent call has no role. It lets calls run before the approval that its rules
 * require.
 */
const describeScope = ({ rules, workflows }: Grant) =>
  (rules?.length ? rules.map((rule) => `rule ${rule}`) : workflows).join(", ") || "all workflows"

const idOf = ({ id }: Grant) => id

export function Grants({ onCreate }: { onCreate: () => void }) {
  const { data, error } = useQuery<{ grants: Grant[] }>("/v1/access/grants")
  const now = useNow(10_000)
  const grants = data?.grants ?? NONE
  if (data && !grants.length)
    return (
      <>
        <ProblemNote problem={error} />
        <Empty title="No temporary grants">
          <p>A temporary grant gives someone an extra role, and expires automatically.</p>
          <button onClick={onCreate}>Create a grant</button>
        </Empty>
      </>
    )
  return (
    <>
      <ProblemNote problem={error} />
      <Table
        label="Temporary grants"
        className="grants"
        rows={grants}
        id={idOf}
        onOpen={({ who }) => updateQueryParams({ tab: "question", who })}
        head={
          <>
            <span role="columnheader">Granted to</span>
            <span role="columnheader">Role</span>
            <span role="columnheader">Scope</span>
            <span role="columnheader">Reason</span>
            <span role="columnheader">Granted by</span>
            <span role="columnheader">Last used</span>
            <span role="columnheader">Expires</span>
            <span role="columnheader">
              <span className="unseen">Actions</span>
            </span>
          </>
        }
        cells={(grant) => (
          <>
            <span role="gridcell" className="strong" title={grant.who}>
              {grant.who}
            </span>
            <span role="gridcell">{grant.rules?.length ? "emergency" : grant.role}</span>
            <span role="gridcell" title={describeScope(grant)}>
              {describeScope(grant)}
            </span>
            <span role="gridcell" title={grant.reason}>
              {grant.reason}
            </span>
            <span role="gridcell" title={`${grant.made_by}, ${formatUtcTime(grant.made_at)}`}>
              {nameOf(grant.made_by)} <small>{ago(grant.made_at, now)}</small>
            </span>
            <span role="gridcell">{grant.used_at ? ago(grant.used_at, now) : "never"}</span>
            <span role="gridcell" title={formatUtcTime(grant.until)}>
              {grant.suspended ? (
                <Suspended kind="grants" id={grant.id} name={grant.who} />
              ) : (
                `in ${duration(Math.max(0, ms(grant.until) - now))}`
              )}
            </span>
            <span role="gridcell">
              <ActionButton
                className="link"
                aria-label={`Revoke the grant of ${grant.who}`}
                work={() => send("DELETE", apiPath("access", "grants", grant.id))}
                done="Grant revoked"
                confirm={{
                  title: `Revoke the grant of ${grant.who}`,
                  button: "Revoke grant",
                  children: (
                    <p>
                      {grant.who} immediately loses the access that this grant gives. This cannot be undone.
                    </p>
                  ),
                }}
              >
                Revoke…
              </ActionButton>
            </span>
          </>
        )}
      />
      <Count of="grant" rows={grants.length} hasMore={false} first="first" />
    </>
  )
}

const HOUR_S = 3600
const DURATION_OPTIONS: [string, string][] = [
  [`${HOUR_S}`, "1 hour"],
  [`${2 * HOUR_S}`, "2 hours"],
  [`${8 * HOUR_S}`, "8 hours"],
  [`${24 * HOUR_S}`, "1 day"],
  [`${7 * 24 * HOUR_S}`, "7 days"],
  [`${30 * 24 * HOUR_S}`, "30 days"],
]

export function GrantDialog({ onClose }: { onClose: () => void }) {
  const isManager = usePermission("access:manage")
  const [who, setWho] = useState("")
  const [role, setRole] = useState("operator")
  const [length, setLength] = useState(DURATION_OPTIONS[1][0])
  const [workflows, setWorkflows] = useState("")
  const [reason, setReason] = useState("")
  const [notes, setNotes] = useState<string[]>([])
  const createGrant = async () => {
    const created = await post<Grant>("/v1/access/grants", {
      role,
      reason,
      for_s: Number(length),
      workflows: workflows.split(/[\s,]+/).filter(Boolean),
      ...(who.trim() ? { who: who.trim() } : {}),
    })
    if (created.notes?.length) setNotes(created.notes)
    else onClose()
    return `Granted the ${created.role} role to ${created.who} for ${DURATION_OPTIONS.find(([value]) => value === length)![1]}`
  }
  if (notes.length)
    return (
      <Dialog title="Role granted" onClose={onClose}>
        <DeployWarnings notes={notes} />
        <footer>
          <button className="primary" onClick={onClose}>
            Done
          </button>
        </footer>
      </Dialog>
    )
  return (
    <Dialog title={isManager ? "Grant a temporary role" : "Request a temporary role"} onClose={onClose}>
      <Form work={createGrant} onDone={() => {}}>
        {!isManager && <p>An admin must approve your request. The role expires automatically.</p>}
        {isManager && (
          <TextField
            label="Grant to"
            value={who}
            onText={setWho}
            required
            hint="A user (ann), a group (group:finance) or an API token (token:ID)."
          />
        )}
        <SelectField label="Role" value={role} onText={setRole} options={ROLE_OPTIONS.slice(1)} />
        <SelectField label="Duration" value={length} onText={setLength} options={DURATION_OPTIONS} />
        <TextField
          label="Limit to workflows"
          value={workflows}
          onText={setWorkflows}
          placeholder="All workflows"
          hint="Workflow IDs, separated by commas."
        />
        <TextArea label="Reason" text={reason} onText={setReason} rows={2} required />
        <footer>
          <button className="primary">{isManager ? "Grant role" : "Send request"}</button>
        </footer>
      </Form>
    </Dialog>
  )
}
