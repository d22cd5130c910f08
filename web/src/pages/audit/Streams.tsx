/** Lists the audit streams with their destinations, lag and undelivered records. */

import { useState } from "react"
import { apiPath, post } from "../../api"
import { ago, count, duration, pluralize } from "../../format"
import { describeOperation } from "../../operationNames"
import { type Query, useNow } from "../../live"
import { renderInlineCode, Empty, Collapsible, ProblemNote, StatusMark } from "../../components/basics"
import { ActionButton } from "../../components/Confirmation"
import { type PartialView, UnavailablePartitions } from "../../components/UnavailablePartitions"
import { IfPermitted } from "../../session"
import { MetricList } from "./Archive"
import { type RecordRange, formatRanges, RecordLink } from "./components"
import { StreamDialog } from "./StreamDialog"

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

export function Streams({ data, error }: Query<{ streams: AuditStream[] } & PartialView>) {
  const [isCreating, setCreating] = useState(false)
  return (
    <>
      <ProblemNote problem={error} />
      <UnavailablePartitions of={data} />
      {data?.streams.length === 0 && (
        <Empty title="No audit streams">
          <p>
            An audit stream forwards each record to your SIEM or log collector over syslog, HTTPS or OTLP.
          </p>
          <IfPermitted may="access:manage">
            <button onClick={() => setCreating(true)}>Create a stream</button>
          </IfPermitted>
        </Empty>
      )}
      {isCreating && <StreamDialog onClose={() => setCreating(false)} />}
      <div className="cards">
        {data?.streams.map((stream) => (
          <StreamCard key={`${stream.of}/${stream.name}`} stream={stream} />
        ))}
      </div>
    </>
  )
}

function StreamCard({ stream }: { stream: AuditStream }) {
  const now = useNow(1000, stream.failing_since !== null)
  const isPaused = stream.state === "paused"
  const path = apiPath("audit", "streams", stream.name, isPaused ? "resume" : "pause")
  const togglePaused = () => post(stream.of ? `${path}?${new URLSearchParams({ of: stream.of })}` : path)
  const tags = [
    stream.tenant && `tenant ${stream.tenant}`,
    stream.as !== "plain" && `${stream.as.toUpperCase()} format`,
    stream.only && "denied calls only",
    ...stream.actions.map(describeOperation),
  ].filter(Boolean)
  return (
    <article className={`card ${stream.state === "down" ? "is-down" : ""}`} aria-label={stream.name}>
      <header>
        <h2>{stream.name}</h2>
        <StatusMark status={stream.state} />
        <IfPermitted may="access:manage">
          <ActionButton work={togglePaused} done={isPaused ? "Stream resumed" : "Stream paused"}>
            {isPaused ? "Resume" : "Pause"}
          </ActionButton>
        </IfPermitted>
      </header>
      <p className="mono">{stream.to}</p>
      {tags.length > 0 && <p className="hint">{tags.join(", ")}</p>}
      <MetricList
        of={{
          Backlog: pluralize(stream.behind_records, "record"),
          Lag: stream.behind_records ? duration(stream.behind_s * 1000) : "–",
          Sent: count(stream.sent),
        }}
      />
      {stream.problem && (
        <p className={stream.state === "down" ? "bad" : "wait"}>
          {renderInlineCode(stream.problem)}
          {stream.failing_since && ` (first failed ${ago(stream.failing_since, now)})`}
        </p>
      )}
      {stream.gone_total > 0 && (
        <p className="bad">
          Deleted before delivery: {pluralize(stream.gone_total, "record")}. Most recent:{" "}
          {formatRanges(stream.gone)}.
        </p>
      )}
      {stream.refused_total > 0 && (
        <Collapsible
          title={
            <span className="bad">The receiver rejected {pluralize(stream.refused_total, "record")}</span>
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
              : {renderInlineCode(one.why)}
            </p>
          ))}
        </Collapsible>
      )}
    </article>
  )
}
