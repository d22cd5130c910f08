/** Shows the output and log lines of an execution's steps. */

import { apiPath } from "../../api"
import { formatUtcTime } from "../../format"
import { usePolling, useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { useReader } from "../../masks/RevealScope"
import { Empty, ProblemNote } from "../../components/basics"
import { Table } from "../../components/Table"
import { keyOf } from "./replay"

interface Line {
  id: string
  time: string
  step: string
  attempt: number
  stream: "stdout" | "stderr" | "log"
  text: string
  path?: number[]
  fields?: Record<string, unknown>
}

const POLL_INTERVAL_MS = 1500 // Step logs are not in the Raft log, so they trigger no change events.

function useLines(id: string, isLive: boolean, step?: string) {
  const query = step === undefined ? "limit=5000" : `limit=200&step=${encodeURIComponent(step)}`
  const { data, error, reload } = useQuery<{
    lines: Line[]
    omitted: number
    missing?: { message: string }[]
  }>(`${apiPath("executions", id, "logs")}?${query}`, { gap_ms: 1000, by: useReader().get })
  usePolling(reload, POLL_INTERVAL_MS, isLive)
  const missing = (data?.missing ?? []).map(({ message }) => message).join(" ")
  return { lines: data?.lines, omitted: data?.omitted ?? 0, missing, error }
}

const isBad = ({ stream, fields }: Line) =>
  stream === "stderr" || /^(error|critical)$/i.test(String(fields?.level ?? ""))
const idOf = ({ id }: Line) => id
const clock = (time: string) => time.slice(11, 23)

export function Logs({
  id,
  isLive,
  onChoose,
}: {
  id: string
  isLive: boolean
  onChoose: (step: string, path?: number[]) => void
}) {
  const { lines, omitted, missing, error } = useLines(id, isLive)
  if (!lines) return <ProblemNote problem={error} />
  if (!lines.length && missing) return <Empty title="Logs may be missing">{missing}</Empty>
  if (!lines.length)
    return (
      <Empty title="No logs">Text that steps print, or log with Python's logging module, appears here.</Empty>
    )
  return (
    <div className="history">
      {missing && <p className="hint">Logs may be missing. {missing}</p>}
      {omitted > 0 && <p className="hint">The first {omitted} lines are not shown.</p>}
      <Table
        label="Logs"
        className="logs"
        rows={lines}
        id={idOf}
        onOpen={({ step, path }) => onChoose(step, path)}
        head={
          <>
            <span role="columnheader">Time (UTC)</span>
            <span role="columnheader">Step</span>
            <span role="columnheader">Message</span>
          </>
        }
        cells={(line) => (
          <>
            <span role="gridcell" className="mono hint" title={formatUtcTime(line.time)}>
              {clock(line.time)}
            </span>
            <span role="gridcell">
              {keyOf(line.step, line.path)}
              {line.attempt > 1 && <small> #{line.attempt}</small>}
            </span>
            <span role="gridcell" className={`mono ${isBad(line) ? "bad" : ""}`} title={line.text}>
              <Masked text={line.text} />
            </span>
          </>
        )}
      />
    </div>
  )
}

/** Shows the latest log lines of one step, grouped by attempt. */
export function StepLogs({ id, step, isLive }: { id: string; step: string; isLive: boolean }) {
  const { lines, omitted, missing } = useLines(id, isLive, step)
  if (!lines?.length && missing) return <p className="hint">Logs may be missing. {missing}</p>
  if (!lines?.length) return <p className="hint">This step has no logs.</p>
  return (
    <pre className="command" tabIndex={0} aria-label={`Logs of ${step}`}>
      {missing && <small>{`Logs may be missing. ${missing}\n`}</small>}
      {omitted > 0 && (
        <small>
          {omitted} earlier lines are not shown{"\n"}
        </small>
      )}
      {lines.map((line, index) => (
        <span key={line.id} className={isBad(line) ? "bad" : ""}>
          {(index === 0 || lines[index - 1].attempt !== line.attempt) && (
            <small>
              attempt {line.attempt}
              {"\n"}
            </small>
          )}
          <Masked text={line.text} />
          {"\n"}
        </span>
      ))}
    </pre>
  )
}
