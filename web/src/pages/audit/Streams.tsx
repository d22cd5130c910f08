/** Lists the audit streams with their destinations, lag and undelivered records. */

import { apiPath, post } from "../../api"
import { ago, count, duration, pluralize, describeOperation } from "../../format"
import { type Query, useNow } from "../../live"
import {
  runWithToast,
  renderInlineCode,
  Empty,
  Collapsible,
  ProblemNote,
  StatusMark,
} from "../../components/basics"
import { IfPermitted } from "../../session"
import { MetricList } from "./Archive"
import { type RecordRange, formatRanges, RecordLink } from "./components"

export interface AuditStream {
  name: string
  /** The tenant that owns the stream, or null for a cluster-wide stream. */
  of: string | null
  to: string
  as: string
  only: "refused" | null
  actions: string[]
  tenant: string | null
  state: "starting" | "up" | "retrying" | "down" | "paused"
  problem: string | null
  failing_since: string | null
  behind_records: number
  behind_s: number
  sent: number
  refused: { first: number; last: number; count: number; why: string }[]
  refused_total: number
  gone: RecordRange[]
  gone_total: number
}

export function Streams({ data, error, reload }: Query<{ streams: AuditStream[] }>) {
  return (
    <>
      <ProblemNote problem={error} />
      {data?.streams.length === 0 && (
        <Empty title="No streams">
          A stream brings each record to your own systems, by syslog, HTTPS or OTLP:{" "}
          <code>thaiyyal-node audit streams set siem --to syslog+tls://HOST:6514</code>
        </Empty>
      )}
      <div className="cards">
        {data?.streams.map((stream) => (
          <StreamCard key={`${stream.of}/${stream.name}`} stream={stream} onChanged={reload} />
        ))}
      </div>
    </>
  )
}

function StreamCard({ stream, onChanged }: { stream: AuditStream; onChanged: () => void }) {
  const now = useNow(1000, stream.failing_since !== null)
  const isPaused = stream.state === "paused"
  const path = apiPath("audit", "streams", stream.name, isPaused ? "resume" : "pause")
  const togglePaused = () =>
    runWithToast(isPaused ? "It goes on from its place" : "Paused: it keeps its place", () =>
      post(stream.of ? `${path}?${new URLSearchParams({ of: stream.of })}` : path),
    ).then(onChanged)
  const tags = [
    stream.tenant && `tenant ${stream.tenant}`,
    stream.as !== "plain" && `as ${stream.as}`,
    stream.only && "only refused",
    ...stream.actions.map(describeOperation),
  ].filter(Boolean)
  return (
    <article className={`card ${stream.state === "down" ? "is-down" : ""}`} aria-label={stream.name}>
      <header>
        <h2>{stream.name}</h2>
        <StatusMark status={stream.state} />
        <IfPermitted may="access:manage">
          <button onClick={() => void togglePaused()}>{isPaused ? "Resume" : "Pause"}</button>
        </IfPermitted>
      </header>
      <p className="mono">{stream.to}</p>
      {tags.length > 0 && <p className="hint">{tags.join(", ")}</p>}
      <MetricList
        of={{
          Behind: pluralize(stream.behind_records, "record"),
          Lag: stream.behind_records ? duration(stream.behind_s * 1000) : "–",
          Sent: count(stream.sent),
        }}
      />
      {stream.problem && (
        <p className={stream.state === "down" ? "bad" : "wait"}>
          {renderInlineCode(stream.problem)}
          {stream.failing_since && ` (first ${ago(stream.failing_since, now)})`}
        </p>
      )}
      {stream.gone_total > 0 && (
        <p className="bad">
          Gone before they were sent: {pluralize(stream.gone_total, "record")}, lately{" "}
          {formatRanges(stream.gone)}.
        </p>
      )}
      {stream.refused_total > 0 && (
        <Collapsible
          title={
            <span className="bad">The receiver has refused {pluralize(stream.refused_total, "record")}</span>
          }
        >
          {stream.refused.map((one) => (
            <p key={one.first}>
              {one.count > 1 ? `${count(one.count)} of records ` : "Record "}
              <RecordLink number={one.first} />
              {one.last > one.first && (
                <>
                  {" "}
                  to <RecordLink number={one.last} />
                </>
              )}
              : {one.why}
            </p>
          ))}
        </Collapsible>
      )}
    </article>
  )
}
