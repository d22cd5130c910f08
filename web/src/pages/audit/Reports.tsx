/** A period by the controls of a standard: what holds, and each exception with the way to its record. */

import { Download } from "lucide-react"
import { type FormEvent, useEffect, useState } from "react"
import { at, get, type Problem } from "../../api"
import { save } from "../../files"
import { several } from "../../format"
import { useQuery } from "../../live"
import { attempt, coded, Empty, Fold, More, ProblemNote, StatusMark } from "../../parts/basics"
import { SelectField, TextField } from "../../parts/SimpleFields"
import { refine, useRoute } from "../../route"
import { useSession } from "../../session"
import { RecordLink, When } from "./parts"
import { zipOf } from "../../parts/zip"

const RESULTS = { exceptions: "Exceptions", holds: "Holds", not_ours: "Not ours" }
const SHOWN_MAX = 200 // exceptions of one check; the download has more

interface Check {
  id: string
  says: string
  result: keyof typeof RESULTS
  evidence: string
  limit: string
  controls: string[]
  exceptions_count: number
  exceptions: { record: number | null; at: string | null; tenant: string; who: string; what: string }[]
}

interface Report {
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

type Asked = Record<"standard" | "from" | "to" | "tenant", string>

const pathOf = ({ standard, from, to, tenant }: Asked, ...more: string[]) =>
  `${at("compliance", "reports", standard, ...more)}?${new URLSearchParams({ from, to, ...(tenant && { tenant }) })}`

/** The node works on it for some seconds with each request, and says how far it is. */
async function made<T>(
  path: string,
  name: string,
  onProgress: (share: number) => void,
  signal?: AbortSignal,
) {
  for (;;) {
    const answer = await get<Record<string, unknown>>(path, signal)
    if (answer[name]) return answer[name] as T
    onProgress(answer.progress as number)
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
  const asked: Asked = {
    standard: query.get("standard") ?? "soc2",
    from: query.get("from") ?? from,
    to: query.get("to") ?? to,
    tenant: query.get("tenant") ?? "",
  }
  const onAsk = (next: Asked) =>
    query.has("standard") && pathOf(next) === pathOf(asked) ? setRound(round + 1) : refine(next)
  return (
    <>
      <Asking key={pathOf(asked)} asked={asked} onAsk={onAsk} />
      {query.has("standard") ? (
        <Making key={`${round} ${pathOf(asked)}`} asked={asked} />
      ) : (
        <Empty title="Choose a standard and a period">
          A report has checks of the audit log and the state. Each holds, has exceptions, or is somebody
          else's to show.
        </Empty>
      )}
    </>
  )
}

function Asking({ asked, onAsk }: { asked: Asked; onAsk: (asked: Asked) => void }) {
  const { everywhere } = useSession().who
  const { data } = useQuery<{ standards: { id: string; title: string }[] }>("/v1/compliance/standards", {
    live: false,
  })
  const [typed, setTyped] = useState(asked)
  const field = (name: keyof Asked) => ({
    value: typed[name],
    onText: (text: string) => setTyped({ ...typed, [name]: text.trim() }),
  })
  const submit = (event: FormEvent) => {
    event.preventDefault()
    onAsk(typed)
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
      {everywhere && <TextField label="Tenant" placeholder="all" {...field("tenant")} />}
      <button className="primary">Make the report</button>
    </form>
  )
}

function Making({ asked }: { asked: Asked }) {
  const path = pathOf(asked)
  const [state, setState] = useState<{ progress: number; report?: Report; error?: Problem }>({ progress: 0 })
  useEffect(() => {
    const stop = new AbortController()
    made<Report>(path, "report", (progress) => setState({ progress }), stop.signal).then(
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
        Reading the audit log: {Math.round(progress * 100)} %
      </p>
    )
  return (
    <>
      <p className={`note ${report.coverage.is_whole ? "" : "wait"}`}>{report.coverage.text}</p>
      <header className="top">
        <h2>
          {report.title}, {report.from} to {report.to},{" "}
          {report.tenant ? `tenant ${report.tenant}` : "all tenants"}
        </h2>
        <DownloadButton asked={asked} />
      </header>
      {Object.entries(RESULTS).map(([result, title]) => {
        const checks = report.checks.filter((check) => check.result === result)
        return (
          checks.length > 0 && (
            <section key={result} className="checks" aria-label={title}>
              <h3>
                <StatusMark status={result} text={false} /> {title}: {several(checks.length, "check")}
              </h3>
              {checks.map((check) => (
                <CheckFold key={check.id} check={check} hasTenants={!report.tenant} />
              ))}
            </section>
          )
        )
      })}
      {[...report.notes, ...(report.processing ? ["The record of processing is in the download."] : [])].map(
        (note) => (
          <p key={note} className="hint">
            {note}
          </p>
        ),
      )}
    </>
  )
}

function DownloadButton({ asked }: { asked: Asked }) {
  const [isBusy, setBusy] = useState(false)
  const download = async () => {
    const files = await made<Record<string, string>>(pathOf(asked, "files"), "files", () => {})
    save({ name: `${asked.standard}-${asked.from}-${asked.to}.zip`, content: () => zipOf(files) })
  }
  const click = async () => {
    setBusy(true)
    await attempt("Unpack it: index.html is the report", download)
    setBusy(false)
  }
  return (
    <button disabled={isBusy} onClick={() => void click()}>
      <Download size={14} aria-hidden="true" /> Download, signed
    </button>
  )
}

function CheckFold({ check, hasTenants }: { check: Check; hasTenants: boolean }) {
  const shown = check.exceptions.slice(0, SHOWN_MAX)
  const has = (field: keyof (typeof shown)[number]) => shown.some((one) => one[field])
  const title = (
    <>
      <span className="says">{check.says}</span>
      {check.exceptions_count > 0 && (
        <span className="bad">{several(check.exceptions_count, "exception")}</span>
      )}
    </>
  )
  return (
    <Fold title={title} open={shown.length > 0 && shown.length <= 10}>
      <p className="hint">
        {check.evidence} {coded(check.limit)} Controls: {check.controls.join(", ")}.
      </p>
      {shown.length > 0 && (
        <div className="scroll" role="region" aria-label={`Exceptions: ${check.says}`} tabIndex={0}>
          <table className="plain">
            <thead>
              <tr>
                {has("record") && <th>Record</th>}
                {has("at") && <th>Time</th>}
                {hasTenants && has("tenant") && <th>Tenant</th>}
                {has("who") && <th>Who</th>}
                <th>What</th>
              </tr>
            </thead>
            <tbody>
              {shown.map((one, place) => (
                <tr key={place}>
                  {has("record") && (
                    <td className="figure">{one.record ? <RecordLink number={one.record} /> : "–"}</td>
                  )}
                  {has("at") && <td>{one.at ? <When time={one.at} /> : "–"}</td>}
                  {hasTenants && has("tenant") && <td>{one.tenant || "–"}</td>}
                  {has("who") && <td>{one.who || "–"}</td>}
                  <td>{coded(one.what)}</td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      <More left={check.exceptions_count - shown.length} of="exception" />
    </Fold>
  )
}
