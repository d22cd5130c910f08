/** Migrates running executions to another version, with a dry run first and a progress view afterwards. */

import { useState } from "react"
import { apiPath, post, type Workflow } from "../../api"
import { count, formatTime, pluralize } from "../../format"
import { useQuery } from "../../live"
import {
  More,
  renderInlineCode,
  Dialog,
  ExecutionId,
  Fact,
  ProblemNote,
  StatusMark,
} from "../../components/basics"
import { ActionButton } from "../../components/Confirmation"
import { Form } from "../../components/Form"
import { CheckField, SelectField, TextField } from "../../components/fields/SimpleFields"
import { labelOf, type Labels } from "../../releases/labels"
import { versionOptions } from "../../releases/PinField"
import { href, updateQueryParams } from "../../route"
import { IfPermitted, nameOf } from "../../session"
import type { VersionUsage } from "./Lists"

const LISTED_MAX = 5
const PAUSED: [string, string] = ["paused", "Any version, if paused by a bug"]

interface Group {
  reason: string
  step: string | null
  message: string
  count: number
  /** The IDs of the first few executions. */
  executions: string[]
}

interface Migration {
  id: string
  from_version: number | null
  to_version: number
  at_restart: boolean
  paused: boolean
  status: "dry_run" | "running" | "completed" | "stopped"
  by: string
  reason: string
  started_at: string
  outcome: string
  total: number
  moved: number
  refused: number
  /** The number of executions that ended before they could be migrated. */
  ended: number
  /** The number of executions whose migration is waiting for a running step. */
  held: number
  refusals: Group[]
  effects: Group[]
}

const describeVersions = ({ from_version: from, to_version: to, at_restart, paused }: Migration) =>
  (from ? `From version ${from} to ${to}` : `${paused ? "Paused executions to" : "To"} version ${to}`) +
  (at_restart ? " at the next restart" : "")

interface MigrateProps {
  known: Labels
  versions: Workflow[]
  use: VersionUsage
  isCode: boolean
  /** Whether the dialog starts with the executions that a bug has paused. */
  isForPaused: boolean
  onClose: () => void
}

export function MigrateDialog({ known, versions, use, isCode, isForPaused, onClose }: MigrateProps) {
  const used = use.versions.filter(({ executions }) => executions)
  const [request, setRequest] = useState(() => {
    const live = labelOf(known)?.version
    const from = (used.find(({ version }) => version !== live) ?? used[0])?.version
    return {
      from: isForPaused ? undefined : from,
      to: live ?? from, // Any other version may be staged or rolled back.
      paused: isForPaused || undefined, // Nodes of the previous release reject these two fields.
      at_restart: undefined as true | undefined,
      resend_unknown: false,
    }
  })
  const [reason, setReason] = useState("")
  const [dryRun, setDryRun] = useState<{ requested: typeof request; found: Migration }>()
  const found = dryRun?.requested === request ? dryRun.found : undefined
  const isSame = request.from === request.to && !request.at_restart
  const path = apiPath("workflows", known.id, "migrations")
  const work = async (button: string) => {
    if (button !== "move") {
      setDryRun({ requested: request, found: await post<Migration>(`${path}:dry-run`, request) })
      return ""
    }
    updateQueryParams({ migration: (await post<Migration>(path, { ...request, reason })).id })
    onClose()
    return ""
  }
  return (
    <Dialog title={`Migrate executions of ${known.id}`} onClose={onClose} wide>
      <Form work={work} onDone={onClose}>
        <p>
          Completed steps keep their results and do not run again. Steps that have not started use the target
          version.
        </p>
        <div className="abreast">
          <SelectField
            label="From"
            value={request.paused ? PAUSED[0] : `${request.from}`}
            onText={(text) =>
              setRequest(
                text === PAUSED[0]
                  ? { ...request, from: undefined, paused: true, at_restart: undefined }
                  : { ...request, from: Number(text), paused: undefined },
              )
            }
            options={[
              ...used.map(({ version, executions }): [string, string] => [
                `${version}`,
                `Version ${version} (${count(executions)} in progress)`,
              ]),
              ...(isCode || isForPaused ? [PAUSED] : []),
            ]}
            hint={request.paused && "The executions resume after they have moved."}
          />
          <SelectField
            label="To"
            value={`${request.to}`}
            onText={(text) => setRequest({ ...request, to: Number(text) })}
            options={versionOptions(known, versions)}
            hint={isSame && "Choose a different version."}
          />
        </div>
        {!request.paused && (
          <CheckField
            label="Move at the next restart"
            hint="Each execution finishes on its version. Its restart uses the target version, which need not be compatible."
            value={!!request.at_restart}
            onChange={(isChecked) => setRequest({ ...request, at_restart: isChecked || undefined })}
          />
        )}
        <TextField
          label="Reason"
          placeholder="Saved in each execution's history"
          maxLength={1000}
          value={reason}
          onText={setReason}
        />
        <div role="status" aria-label="Dry run">
          {found && <Outcome of={found} />}
        </div>
        {(request.resend_unknown || found?.refusals.some((one) => one.reason === "outcome_unknown")) && (
          <CheckField
            label="Include executions with in-doubt writes"
            hint="Each write is sent again with the same idempotency key. A service that ignores the key may apply it twice."
            value={request.resend_unknown}
            onChange={(resend_unknown) => setRequest({ ...request, resend_unknown })}
          />
        )}
        <footer>
          {/* Both buttons are always shown, so a double click on Dry run migrates nothing. */}
          <button className={found?.moved ? "" : "primary"} disabled={isSame}>
            Dry run
          </button>
          <button className={found?.moved ? "primary" : ""} value="move" disabled={!found?.moved}>
            Migrate
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}

function Outcome({ of }: { of: Migration }) {
  const isDry = of.status === "dry_run"
  return (
    <div className="migration">
      <dl className="facts">
        <Fact name={isDry ? "Can be migrated" : of.at_restart ? "Move at their next restart" : "Migrated"}>
          <b>{`${count(of.moved)} of ${count(of.total)}`}</b>
        </Fact>
        <Fact name="Cannot be migrated">{count(of.refused)}</Fact>
        {of.held > 0 && <Fact name="Waiting for a running step">{count(of.held)}</Fact>}
        {of.ended > 0 && <Fact name="Ended before migration">{count(of.ended)}</Fact>}
      </dl>
      <Groups title="Blocking issues" groups={of.refusals} />
      <Groups title="Effects on migrated executions" groups={of.effects} />
    </div>
  )
}

const Groups = ({ title, groups }: { title: string; groups: Group[] }) =>
  groups.length > 0 && (
    <>
      <h3>{title}</h3>
      <ul>
        {groups.map((one, index) => (
          <li key={index}>
            <b>{pluralize(one.count, "execution")}</b>: {renderInlineCode(one.message)}
            <div className="line">
              {one.executions.map((id) => (
                <ExecutionId key={id} id={id} href={href(["executions", id])} />
              ))}
              {one.count > one.executions.length && (
                <small>and {count(one.count - one.executions.length)} more</small>
              )}
            </div>
          </li>
        ))}
      </ul>
    </>
  )

export function MigrationDialog({ id, migration }: { id: string; migration: string }) {
  const path = apiPath("workflows", id, "migrations", migration)
  const { data, error } = useQuery<Migration>(path)
  return (
    <Dialog title={`Migration of ${id}`} onClose={() => updateQueryParams({ migration: undefined })} wide>
      <ProblemNote problem={error} />
      {data && (
        <>
          <p className="line" role="status">
            <StatusMark status={data.status} />
            {describeVersions(data)}, started {formatTime(data.started_at)} by {nameOf(data.by)}
            {data.reason && ` (“${data.reason}”)`}
          </p>
          {data.outcome && (
            <p className="note">
              {renderInlineCode(data.outcome.replace(/^.+(?= has stopped it$)/, nameOf))}
            </p>
          )}
          <Outcome of={data} />
          {data.status === "running" && (
            <footer>
              <small>The migration continues if you close this dialog.</small>
              <IfPermitted may="executions:operate">
                <ActionButton
                  className="danger"
                  work={() => post(`${path}/stop`)}
                  done="Migration stopped"
                  confirm={{
                    title: "Stop migration",
                    button: "Stop migration",
                    dismiss: "Continue migrating",
                    children: (
                      <p>
                        Migrated executions stay on version {data.to_version}, and the others stay on their
                        version. To migrate those later, start a new migration.
                      </p>
                    ),
                  }}
                >
                  Stop migration…
                </ActionButton>
              </IfPermitted>
            </footer>
          )}
        </>
      )}
    </Dialog>
  )
}

export function MigrationList({ id }: { id: string }) {
  const { data } = useQuery<{ migrations: Migration[] }>(apiPath("workflows", id, "migrations"), {
    gap_ms: 2000,
  })
  if (!data?.migrations.length) return null
  return (
    <section aria-label="Recent migrations">
      <h2>Recent migrations</h2>
      <ol className="versions moves">
        {data.migrations.slice(0, LISTED_MAX).map((one) => (
          <li key={one.id}>
            <span>
              <button className="link" onClick={() => updateQueryParams({ migration: one.id })}>
                {describeVersions(one)}
              </button>
            </span>
            {one.status !== "completed" && <StatusMark status={one.status} />}
            <small>{formatTime(one.started_at)}</small>
            <p className="hint">
              {count(one.moved)} of {count(one.total)} {one.at_restart ? "scheduled" : "migrated"} by{" "}
              {nameOf(one.by)}
              {one.reason && `: ${one.reason}`}
            </p>
          </li>
        ))}
      </ol>
      <More left={data.migrations.length - LISTED_MAX} of="migration" />
    </section>
  )
}
