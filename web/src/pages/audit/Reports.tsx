/** Compliance reports, which check a period against a standard's controls. Exceptions link to their audit records. */

import { Download } from "lucide-react"
import { type FormEvent, useEffect, useState } from "react"
import { apiPath, get, type Problem } from "../../api"
import { save } from "../../files"
import { pluralize } from "../../format"
import { useQuery } from "../../live"
import { renderInlineCode, Empty, Collapsible, More, ProblemNote, StatusMark } from "../../components/basics"
import { ActionButton } from "../../components/Confirmation"
import { SelectField, TextField } from "../../components/fields/SimpleFields"
import { updateQueryParams, useRoute } from "../../route"
import { useSession } from "../../session"
import { RecordLink, AuditTime } from "./components"
import { zipOf } from "../../components/zip"

const RESULTS = {
  exceptions: "Exceptions",
  holds: "Passed",
  nothing_to_test: "Nothing to test",
  not_ours: "Needs external evidence",
}
const SHOWN_MAX = 200 // The most rows that one table shows. The download has more.
const RECORDS_SHOWN_MAX = 5

interface ExceptionGroup {
  what: string
  tenant: string
  who: string
  count: number
  first_at: string | null
  last_at: string | null
  records: number[]
}

interface Intervention {
  record: number
  at: string
  tenant: string
  who: string
  what: string
  approved_by: string[]
}

interface Check {
  id: string
  says: string
  result: keyof typeof RESULTS
  evidence: string
  limit: string
  controls: string[]
  exceptions_count: number
  exception_groups: ExceptionGroup[]
}

interface Report {
  organization: string | null
  author: string
  interventions: Intervention[]
  interventions_count: number
  coverage: { is_whole: boolean; text: string }
  standard: string
  title: string
  tenant: string | null
  from: string
  to: string
  notes: string[]
  checks: Check[]
  processing: unknown[] | null
}

type ReportParams = Record<"standard" | "from" | "to" | "tenant" | "organization", string>

const pathOf = ({ standard, from, to, tenant, organization }: ReportParams, ...more: string[]) =>
  `${apiPath("compliance", "reports", standard, ...more)}?${new URLSearchParams({ from, to, ...(tenant && { tenant }), ...(organization && { organization }) })}`

/**
 * Request `path` until the response has the field `name`, and return that field.
 *
 * The node works on the report for a few seconds per request, and responds with its progress.
 */
async function pollUntilReady<T>(
  path: string,
  name: string,
  onProgress: (share: number) => void,
  signal?: AbortSignal,
) {
  for (;;) {
    const response = await get<Record<string, unknown>>(path, signal)
    if (response[name]) return response[name] as T
    onProgress(response.progress as number)
  }
}

function lastQuarter(): [string, string] {
  const now = new Date()
  const month = now.getUTCMonth() - (now.getUTCMonth() % 3)
  const day = (month: number, date: number) =>
    new Date(Date.UTC(now.getUTCFullYear(), month, date)).toISOString().slice(0, 10)
  return [day(month - 3, 1), day(month, 0)]
}

export function Reports() {
  const { query } = useRoute()
  const [round, setRound] = useState(0)
  const [from, to] = lastQuarter()
  const params: ReportParams = {
    standard: query.get("standard") ?? "soc2",
    from: query.get("from") ?? from,
    to: query.get("to") ?? to,
    tenant: query.get("tenant") ?? "",
    organization: query.get("organization") ?? "",
  }
  const onSubmit = (next: ReportParams) =>
    query.has("standard") && pathOf(next) === pathOf(params) ? setRound(round + 1) : updateQueryParams(next)
  return (
    <>
      <ReportForm key={pathOf(params)} params={params} onSubmit={onSubmit} />
      {query.has("standard") ? (
        <ReportView key={`${round} ${pathOf(params)}`} params={params} />
      ) : (
        <Empty title="Choose a standard and a period">
          A compliance report checks the audit log and the cluster's configuration against the controls of a
          standard.
        </Empty>
      )}
    </>
  )
}

function ReportForm({
  params,
  onSubmit,
}: {
  params: ReportParams
  onSubmit: (params: ReportParams) => void
}) {
  const { everywhere } = useSession().who
  const { data } = useQuery<{ standards: { id: string; title: string }[] }>("/v1/compliance/standards", {
    live: false,
  })
  const [typed, setTyped] = useState(params)
  const field = (name: keyof ReportParams) => ({
    value: typed[name],
    onText: (text: string) => setTyped({ ...typed, [name]: text.trim() }),
  })
  const submit = (event: FormEvent) => {
    event.preventDefault()
    onSubmit(typed)
  }
  return (
    <form className="filters" onSubmit={submit}>
      <SelectField
        label="Standard"
        {...field("standard")}
        options={data?.standards.map(({ id, title }) => [id, title]) ?? []}
      />
      <TextField
        label="First day (UTC)"
        type="date"
        required
        min="2000-01-01"
        max="2999-12-31"
        {...field("from")}
      />
      <TextField label="Last day" type="date" required min={typed.from} max="2999-12-31" {...field("to")} />
      {everywhere && <TextField label="Tenant" placeholder="All tenants" {...field("tenant")} />}
      <TextField
        label="Organization"
        maxLength={200}
        value={typed.organization}
        onText={(organization) => setTyped({ ...typed, organization })}
      />
      <button className="primary">Generate report</button>
    </form>
  )
}

function ReportView({ params }: { params: ReportParams }) {
  const path = pathOf(params)
  const [state, setState] = useState<{ progress: number; report?: Report; error?: Problem }>({ progress: 0 })
  useEffect(() => {
    const stop = new AbortController()
    pollUntilReady<Report>(path, "report", (progress) => setState({ progress }), stop.signal).then(
      (report) => setState({ progress: 1, report }),
      (error: Problem) => stop.signal.aborted || setState({ progress: 0, error }),
    )
    return () => stop.abort()
  }, [path])
  const { report, error, progress } = state
  if (error) return <ProblemNote problem={error} />
  if (!report)
    return (
      <p className="empty" role="status">
        Reading the audit log: {Math.round(progress * 100)}%
      </p>
    )
  return (
    <>
      <header className="top">
        <h2>
          {report.title}, {report.tenant ? `tenant ${report.tenant}` : "all tenants"}
        </h2>
        <DownloadButton params={params} />
      </header>
      <dl className="report-heading">
        <dt>Organization</dt>
        <dd>{report.organization ?? "Not specified"}</dd>
        <dt>Period</dt>
        <dd>
          {report.from} to {report.to} (UTC)
        </dd>
        <dt>Author</dt>
        <dd>{report.author}</dd>
      </dl>
      <p className={`note ${report.coverage.is_whole ? "" : "wait"}`}>{report.coverage.text}</p>
      {Object.entries(RESULTS).map(([result, title]) => {
        const checks = report.checks.filter((check) => check.result === result)
        return (
          checks.length > 0 && (
            <section key={result} className="checks" aria-label={title}>
              <h3>
                <span aria-hidden="true">
                  <StatusMark status={result} text={false} />
                </span>{" "}
                {title}: {pluralize(checks.length, "check")}
              </h3>
              {checks.map((check) => (
                <CheckFold key={check.id} check={check} hasTenants={!report.tenant} />
              ))}
            </section>
          )
        )
      })}
      <Interventions report={report} />
      {[
        ...report.notes,
        ...(report.processing ? ["The download includes the record of processing activities."] : []),
      ].map((note) => (
        <p key={note} className="hint">
          {renderInlineCode(note)}
        </p>
      ))}
    </>
  )
}

function DownloadButton({ params }: { params: ReportParams }) {
  const download = async () => {
    const files = await pollUntilReady<Record<string, string>>(pathOf(params, "files"), "files", () => {})
    save({ name: `${params.standard}-${params.from}-${params.to}.zip`, content: () => zipOf(files) })
  }
  return (
    <ActionButton work={download} done="Report downloaded. Unzip it and open index.html.">
      <Download size={14} aria-hidden="true" /> Download signed report
    </ActionButton>
  )
}

function Interventions({ report }: { report: Report }) {
  const shown = report.interventions.slice(0, SHOWN_MAX)
  const count = report.interventions_count
  if (!count) return null
  return (
    <section className="checks" aria-label="Manual interventions">
      <h3>Manual interventions: {count}</h3>
      <div className="scroll" role="region" aria-label="List of manual interventions" tabIndex={0}>
        <table className="plain">
          <thead>
            <tr>
              <th>Record</th>
              <th>Time</th>
              {!report.tenant && <th>Tenant</th>}
              <th>Actor</th>
              <th>Description</th>
              <th>Approved by</th>
            </tr>
          </thead>
          <tbody>
            {shown.map((one) => (
              <tr key={one.record}>
                <td className="figure">
                  <RecordLink number={one.record} />
                </td>
                <td>
                  <AuditTime time={one.at} />
                </td>
                {!report.tenant && <td>{one.tenant}</td>}
                <td>{one.who}</td>
                <td>{one.what}</td>
                <td>{one.approved_by.join(", ") || <span className="bad">Not approved</span>}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <More left={count - shown.length} of="intervention" />
    </section>
  )
}

function RecordLinks({ group }: { group: ExceptionGroup }) {
  const shown = group.records.slice(0, RECORDS_SHOWN_MAX)
  if (!shown.length) return "–"
  return (
    <>
      {shown.map((number, place) => (
        <div key={place}>
          <RecordLink number={number} />
        </div>
      ))}
      {shown.length < group.count && "…"}
    </>
  )
}

function CheckFold({ check, hasTenants }: { check: Check; hasTenants: boolean }) {
  const shown = check.exception_groups.slice(0, SHOWN_MAX)
  const has = (field: "first_at" | "tenant" | "who") => shown.some((one) => one[field])
  const hasRecords = shown.some((one) => one.records.length)
  const title = (
    <>
      <span className="says">{check.says}</span>
      {check.exceptions_count > 0 && (
        <span className="bad">{pluralize(check.exceptions_count, "exception")}</span>
      )}
    </>
  )
  return (
    <Collapsible title={title} open={shown.length > 0 && shown.length <= 10}>
      <p className="hint">
        {check.evidence} {renderInlineCode(check.limit)} Controls: {check.controls.join(", ")}.
      </p>
      {shown.length > 0 && (
        <div className="scroll" role="region" aria-label={`Exceptions: ${check.says}`} tabIndex={0}>
          <table className="plain">
            <thead>
              <tr>
                {hasRecords && <th>Record</th>}
                {has("first_at") && <th>Time</th>}
                {hasTenants && has("tenant") && <th>Tenant</th>}
                {has("who") && <th>Actor</th>}
                <th>Description</th>
              </tr>
            </thead>
            <tbody>
              {shown.map((one, place) => (
                <tr key={place}>
                  {hasRecords && (
                    <td className="figure">
                      <RecordLinks group={one} />
                    </td>
                  )}
                  {has("first_at") && (
                    <td>
                      {one.first_at ? <AuditTime time={one.first_at} /> : "–"}
                      {one.last_at && one.last_at !== one.first_at && (
                        <div>
                          to <AuditTime time={one.last_at} />
                        </div>
                      )}
                    </td>
                  )}
                  {hasTenants && has("tenant") && <td>{one.tenant || "–"}</td>}
                  {has("who") && <td>{one.who || "–"}</td>}
                  <td>
                    {one.count > 1 && <strong>{one.count} times: </strong>}
                    {renderInlineCode(one.what)}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      <More left={check.exceptions_count - shown.reduce((sum, one) => sum + one.count, 0)} of="exception" />
    </Collapsible>
  )
}
