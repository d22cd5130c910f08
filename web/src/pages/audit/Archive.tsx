/** Shows the audit log's storage status: segments, archive, trusted timestamps, disk usage and lost records. */

import type { ReactNode } from "react"
import { bytes, count, duration, pluralize } from "../../format"
import { renderInlineCode, StatusMark } from "../../components/basics"
import { type RecordRange, formatRanges, AuditTime } from "./components"

/**
 * The status of the audit log.
 *
 * `disk`, `archive` and `stamps` are returned only to users who can see all tenants, and the last two only if they
 * are configured.
 */
export interface AuditStatus {
  records: number
  segments: number
  sealed: number
  gone: RecordRange[]
  outside_time: number | null
  outside_record: number
  disk: {
    bytes: number
    bytes_max: number
    unarchived_bytes: number
    reaches_s: number | null
    keep_s: number
    problem: string | null
  } | null
  archive: { address: string; segments: number; behind: number; problem: string | null } | null
  stamps: { address: string; behind: number; problem: string | null } | null
}

export const countProblems = ({ disk, archive, stamps }: AuditStatus) =>
  [disk, archive, stamps].filter((part) => part?.problem).length

export function Archive({ status }: { status: AuditStatus }) {
  const { disk, archive, stamps, gone } = status
  return (
    <div className="cards">
      <Card title="Audit log">
        <MetricList
          of={{
            Records: count(status.records),
            "Last segment ends at": count(status.sealed),
            Segments: count(status.segments),
          }}
        />
        {gone.length > 0 ? (
          <p className="wait">
            Records {formatRanges(gone)} are no longer available on any voter or in an archive.
          </p>
        ) : (
          <p className="hint">No records are missing.</p>
        )}
      </Card>
      <Card title="Trusted timestamps" part={stamps}>
        {status.outside_time !== null && (
          <MetricList
            of={{
              Latest: <AuditTime time={status.outside_time} />,
              "Up to record": count(status.outside_record),
            }}
          />
        )}
        <p className="hint">
          {status.outside_time !== null
            ? "Changes to these records are detectable, even if an attacker has all of the cluster's keys."
            : stamps
              ? "No timestamps yet. Each segment is timestamped when it is closed."
              : "Without trusted timestamps, only the cluster's own signatures protect the log from tampering."}{" "}
          {disk && !stamps && renderInlineCode("To enable them, start the voters with `--audit-tsa URL`.")}
          {stamps && stamps.behind > 0 && `Waiting for a timestamp: ${pluralize(stamps.behind, "segment")}.`}
        </p>
      </Card>
      {disk && (
        <Card title="Archive" part={archive}>
          {archive ? (
            <MetricList
              of={{ Segments: count(archive.segments), Backlog: pluralize(archive.behind, "record") }}
            />
          ) : (
            <p className="hint">
              {renderInlineCode(
                "No archive is configured, so the oldest records are deleted when the log reaches its disk limit. " +
                  "To add one, start the voters with `--audit-archive` and a directory or bucket.",
              )}
            </p>
          )}
        </Card>
      )}
      {disk && (
        <Card title="Disk" part={disk.problem ? disk : null}>
          <MetricList
            of={{
              Used: `${bytes(disk.bytes)} of ${bytes(disk.bytes_max)}`,
              "Not archived": bytes(disk.unarchived_bytes),
            }}
          />
          <p className="hint">
            Records are retained for {duration(disk.keep_s * 1000)}.{" "}
            {disk.reaches_s !== null &&
              disk.reaches_s < disk.keep_s &&
              `At the rate of the last 24 hours, the disk limit holds only ${duration(disk.reaches_s * 1000)} of records.`}
          </p>
        </Card>
      )}
    </div>
  )
}

interface CardProps {
  title: string
  part?: { address?: string; problem: string | null } | null
  children: ReactNode
}

function Card({ title, part, children }: CardProps) {
  return (
    <article className={`card ${part?.problem ? "is-failed" : ""}`} aria-label={title}>
      <header>
        <h2>{title}</h2>
        {part && <StatusMark status={part.problem ? "failed" : "up"} />}
      </header>
      {part?.address && <p className="mono">{part.address}</p>}
      {part?.problem && <p className="bad">{renderInlineCode(part.problem)}</p>}
      {children}
    </article>
  )
}

export const MetricList = ({ of }: { of: Record<string, ReactNode> }) => (
  <dl className="facts">
    {Object.entries(of).map(([name, value]) => (
      <div key={name} className="fact big">
        <dt>{name}</dt>
        <dd>{value}</dd>
      </div>
    ))}
  </dl>
)
