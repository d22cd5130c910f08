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
      <Card title="The log">
        <MetricList
          of={{
            Records: count(status.records),
            Sealed: count(status.sealed),
            Segments: count(status.segments),
          }}
        />
        {gone.length > 0 ? (
          <p className="wait">
            Records {formatRanges(gone)} are gone: no voter has them any more, and no archive.
          </p>
        ) : (
          <p className="hint">No record is gone.</p>
        )}
      </Card>
      <Card title="Outside time" part={stamps}>
        {status.outside_time !== null && (
          <MetricList
            of={{
              "Last stamp": <AuditTime time={status.outside_time} />,
              "Up to record": count(status.outside_record),
            }}
          />
        )}
        <p className="hint">
          {status.outside_time !== null
            ? "What is before it cannot be rewritten unnoticed, even with every key of the cluster."
            : stamps
              ? "None yet: a segment is stamped when it has ended."
              : "None: that nothing was rewritten rests on the cluster's word."}{" "}
          {disk && !stamps && renderInlineCode("Start the voters with `--audit-tsa URL`.")}
          {stamps && stamps.behind > 0 && `Not stamped so far: ${pluralize(stamps.behind, "segment")}.`}
        </p>
      </Card>
      {disk && (
        <Card title="Archive" part={archive}>
          {archive ? (
            <MetricList
              of={{ Segments: count(archive.segments), Behind: pluralize(archive.behind, "record") }}
            />
          ) : (
            <p className="hint">
              {renderInlineCode(
                "None: records go when the disk's room is used up. Start the voters with `--audit-archive` and a " +
                  "directory or a bucket.",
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
              "Only here": bytes(disk.unarchived_bytes),
            }}
          />
          <p className="hint">
            Records are kept for {duration(disk.keep_s * 1000)}.{" "}
            {disk.reaches_s !== null &&
              disk.reaches_s < disk.keep_s &&
              `At the last day's rate there is room for ${duration(disk.reaches_s * 1000)}.`}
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
