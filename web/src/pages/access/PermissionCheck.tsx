/** Checks whether a user or step has a permission, and explains why. The inputs are in the URL, so it can be shared. */

import { type SubmitEvent, useState } from "react"
import { useQuery } from "../../live"
import { useDataClasses } from "../../masks/dataClasses"
import { Collapsible, ProblemNote, renderInlineCode } from "../../components/basics"
import { CheckField, SelectField, TextField } from "../../components/fields/SimpleFields"
import { formatTime } from "../../format"
import { updateQueryParams, useRoute } from "../../route"
import { nameOf, usePermission } from "../../session"
import {
  type ResourceKind,
  PERMISSIONS,
  explainResult,
  explainStepResult,
  type PermissionResult,
  ROLE_OPTIONS,
} from "./permissions"
import { STEP_ACTIONS, StepCheckFields } from "./StepCheckFields"

const FIELDS = [
  "who",
  "permission",
  "workflow",
  "secret",
  "queue",
  "class",
  "role",
  "groups",
  "signers",
  "intervention",
  "step",
  "thing",
] as const
type CheckParams = Partial<Record<(typeof FIELDS)[number], string>>

const OPTIONS = [...PERMISSIONS, ...Object.entries(STEP_ACTIONS).map(([name, [title]]) => [name, title])].map(
  ([name, title]): [string, string] => [name!, `${title} (${name})`],
)
const RESULT_STATUSES = { yes: "completed", held: "waiting", no: "failed" }
const RESULT_LABELS = { yes: "Allowed", held: "Needs approval", no: "Denied" }
const RESOURCE_LABELS = { workflow: "Workflow", secret: "Secret", queue: "Queue", class: "Data class" }

export function PermissionCheck() {
  const { query } = useRoute()
  const isManager = usePermission("access:manage")
  const urlParams: CheckParams = Object.fromEntries(
    FIELDS.flatMap((name) => (query.get(name) ? [[name, query.get(name)!]] : [])),
  )
  const [params, setParams] = useState<CheckParams>({ permission: "workflows:write", ...urlParams })
  const kinds = PERMISSIONS.find(([name]) => name === params.permission)?.[2] ?? []
  const classes = useDataClasses(kinds.includes("class"))
  const isStepAction = Object.hasOwn(STEP_ACTIONS, params.permission!)
  const isWriteAction = params.permission === "workflows:write"
  const isOperateAction = params.permission === "executions:operate"
  const set = (name: keyof CheckParams) => (value: string) =>
    setParams((before) => ({ ...before, [name]: value }))
  /** Set one resource and clear the others, because a check applies to a single resource. */
  const setResource = (kind: ResourceKind) => (value: string) =>
    setParams((before) => ({ ...before, workflow: "", secret: "", queue: "", class: "", [kind]: value }))
  const submit = (event: SubmitEvent) => {
    event.preventDefault()
    const userFields = ["who", "role", "groups", ...kinds, ...(isWriteAction ? ["signers"] : [])]
    if (isOperateAction) userFields.push("intervention")
    const isRelevant = (name: string) =>
      ["permission", ...(isStepAction ? ["step", "thing"] : userFields)].includes(name)
    updateQueryParams(
      Object.fromEntries(
        FIELDS.map((name) => [name, (isRelevant(name) && params[name]?.trim()) || undefined]),
      ),
    )
  }
  return (
    <div className="question">
      <form onSubmit={submit}>
        {isManager && !isStepAction && (
          <TextField
            label="User or token"
            value={params.who ?? ""}
            onText={set("who")}
            placeholder="Yourself"
            hint="A user name, the name of an API token, or token:ID."
          />
        )}
        <SelectField label="Action" value={params.permission!} onText={set("permission")} options={OPTIONS} />
        {isStepAction && (
          <StepCheckFields
            action={params.permission!}
            step={params.step ?? ""}
            thing={params.thing ?? ""}
            set={set}
          />
        )}
        {kinds.map((kind) => (
          <TextField
            key={kind}
            label={RESOURCE_LABELS[kind]}
            value={params[kind] ?? ""}
            onText={setResource(kind)}
            {...(kind === "class" ? { options: classes, required: true } : { placeholder: "Any" })}
          />
        ))}
        {isWriteAction && (
          <TextField
            label="Signed by"
            value={params.signers ?? ""}
            onText={set("signers")}
            placeholder="Unsigned"
            hint="Signing key names, separated by commas."
          />
        )}
        {isOperateAction && (
          <CheckField
            label="As a manual intervention"
            value={params.intervention === "1"}
            onChange={(isOn) => set("intervention")(isOn ? "1" : "")}
            hint="For example, an edited input, a supplied result, a skip or a migration."
          />
        )}
        {isManager && !isStepAction && (
          <Collapsible title="Role and groups of an SSO user" open={!!(params.role || params.groups)}>
            <SelectField
              label="Role"
              value={params.role ?? ""}
              onText={set("role")}
              options={[["", "None"], ...ROLE_OPTIONS]}
            />
            <TextField
              label="Groups"
              value={params.groups ?? ""}
              onText={set("groups")}
              hint="Separated by commas. The cluster knows a user's groups only while they are logged in."
            />
          </Collapsible>
        )}
        <footer>
          <button className="primary">Check</button>
        </footer>
      </form>
      {urlParams.permission && <CheckResult params={urlParams} />}
    </div>
  )
}

function CheckResult({ params }: { params: CheckParams }) {
  const { data, error } = useQuery<PermissionResult>(`/v1/access/why?${new URLSearchParams(params)}`)
  if (!data) return <ProblemNote problem={error} />
  return (
    <section className="card" role="status" aria-label="Result">
      <span className={`status is-${RESULT_STATUSES[data.answer]}`}>
        <i aria-hidden="true" />
        {RESULT_LABELS[data.answer]}
      </span>
      <p>{renderInlineCode(params.step ? explainStepResult(data) : explainResult(data))}</p>
      {!params.step && (
        <p className="hint">
          <span title={data.who}>{nameOf(data.who)}</span> has{" "}
          {data.role ? `the ${data.role} role` : "no role"}.
        </p>
      )}
      {data.notes?.map((note) => (
        <p key={note} className="hint">
          {renderInlineCode(note)}
        </p>
      ))}
      {data.grants.map((grant) => (
        <p key={grant.id} className="hint">
          Temporary {grant.role} role until {formatTime(grant.until)}: {grant.reason}
        </p>
      ))}
    </section>
  )
}
