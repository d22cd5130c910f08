/** Shows a canary release: its traffic steps, the metrics of both versions, and what it is waiting for. */

import { Pause, Play, Undo2 } from "lucide-react"
import { count, duration, formatTime, ms, pluralize, sentence } from "../../format"
import { renderInlineCode, StatusMark } from "../../components/basics"
import { LIVE, type LabelMove, percent, type Release, type CanaryMetrics } from "../../releases/labels"
import { updateQueryParams } from "../../route"
import { IfPermitted, nameOf } from "../../session"
import type { OpenLabelAction } from "./LabelActionDialog"

/** The statuses that are shown under a different name than the API uses. */
const STATUS_ALIASES: Partial<Record<Release["status"], string>> = {
  held: "paused",
  turned_back: "rolled_back",
  gave_way: "superseded",
}

export function ReleaseCard({
  release,
  moves,
  openAction,
}: {
  release: Release
  moves: LabelMove[]
  openAction: OpenLabelAction
}) {
  const { label, status, steps, step, share, ended_at: ended } = release
  const outcome = release.outcome.replace(/^by (.+?)(?=: |$)/, (_, who) => `by ${nameOf(who)}`)
  const hold = status === "held" && moves.find(({ action }) => action === "hold")
  const highs = [release.old, release.new].map((one) => (one.judged ? one.interval[1] : 0))
  const scale = Math.min(1, 3 * Math.max(...highs)) // A full bar would suggest that every execution failed.
  return (
    <section className={`card release is-${status}`} aria-label="Release">
      <header>
        <h2>
          Release of version {release.new.version}
          {label !== LIVE && ` to ${label}`}
        </h2>
        <StatusMark status={STATUS_ALIASES[status] ?? status} />
        <ol className="shares" aria-label="Stages">
          {steps.map((one, index) => (
            <li key={index} className="tag" aria-current={index === step && "step"}>
              {percent(one)}
            </li>
          ))}
        </ol>
        <div className="actions">
          <button
            className="quiet"
            onClick={() =>
              updateQueryParams({
                tab: undefined,
                version: `${release.new.version}`,
                against: `${release.old.version}`,
              })
            }
          >
            View changes
          </button>
          {!ended && (
            <>
              <IfPermitted may="workflows:write">
                <button onClick={() => openAction({ verb: "go-on", label })}>
                  <Play size={14} aria-hidden="true" /> {status === "held" ? "Resume…" : "Advance…"}
                </button>
              </IfPermitted>
              <IfPermitted may="executions:operate">
                {status === "running" && (
                  <button onClick={() => openAction({ verb: "hold", label })}>
                    <Pause size={14} aria-hidden="true" /> Pause…
                  </button>
                )}
                <button className="danger" onClick={() => openAction({ verb: "rollback", label })}>
                  <Undo2 size={14} aria-hidden="true" /> Roll back…
                </button>
              </IfPermitted>
            </>
          )}
        </div>
      </header>
      <p>
        {renderInlineCode(sentence(ended ? outcome : `Waiting for ${release.waits_for || "the next stage"}`))}
        {status === "running" && ms(release.next_at) > Date.now() && (
          <em> The release advances no earlier than {formatTime(release.next_at)}.</em>
        )}
        {hold && (
          <em>
            {" "}
            Paused by {nameOf(hold.by)}
            {hold.reason && `: ${hold.reason}`}
          </em>
        )}
      </p>
      <div className="release-sides">
        <VersionMetrics
          title="Old"
          side={release.old}
          share={ended ? undefined : 100 - share}
          scale={scale}
        />
        <VersionMetrics title="New" side={release.new} share={ended ? undefined : share} scale={scale} />
      </div>
      <small>
        Started {formatTime(release.started_at)} by {nameOf(release.started_by)}
        {release.reason && ` (“${release.reason}”)`}
        {ended && `, ended ${formatTime(ended)}`}. Each stage lasts at least{" "}
        {duration(release.every_s * 1000)}. The first also needs{" "}
        {pluralize(release.min, "evaluated execution")}.
        {!!release.slow_after_s &&
          ` An execution counts as slow after ${duration(release.slow_after_s * 1000)} of active time.`}
        {release.by_key && (
          <>
            {" "}
            Executions are routed by <code>{release.by_key}</code>.
          </>
        )}
      </small>
    </section>
  )
}

interface VersionMetricsProps {
  title: string
  side: CanaryMetrics
  share: number | undefined
  /** The value at the right end of both bars. */
  scale: number
}

function VersionMetrics({ title, side, share, scale }: VersionMetricsProps) {
  const { judged, bad, earlier, under_way } = side
  const [low, high] = side.interval
  const kinds = {
    failed: side.failed,
    "with a dead letter": side.dead_letters,
    terminated: side.terminated,
    slow: side.slow,
    "rejected for invalid inputs": side.refused,
  }
  const formatCounts = (counts: Record<string, number>) =>
    Object.entries(counts)
      .filter(([, many]) => many)
      .map(([what, many]) => `${count(many)} ${what}`)
      .join(", ")
  const toBarPercent = (value: number) => `${(value / scale) * 100}%`
  return (
    <div role="group" aria-label={`${title} version`}>
      <h3>
        {title}: <b>version {side.version}</b>
        {share !== undefined && `, ${percent(share)} of new executions`}
      </h3>
      <dl className="facts">
        <div className="fact">
          <dt>Evaluated</dt>
          <dd className="strong">{count(judged)}</dd>
          <dd>
            <small>
              {formatCounts({
                "from before the release": earlier,
                "more in progress": share === undefined ? 0 : under_way,
              })}
            </small>
          </dd>
        </div>
        <div className="fact">
          <dt>Failures</dt>
          <dd className={`strong ${bad ? "bad" : ""}`}>{count(bad)}</dd>
          <dd>
            <small>{formatCounts(kinds)}</small>
          </dd>
        </div>
        <div className="fact">
          <dt>Failure rate (95% confidence)</dt>
          <dd className="strong">{judged ? `${percent(low * 100)} to ${percent(high * 100)}` : "No data"}</dd>
          {judged > 0 && (
            <dd>
              <svg className="interval" aria-hidden="true">
                <rect width="100%" height="100%" />
                <rect x={toBarPercent(low)} width={toBarPercent(high - low)} height="100%" />
              </svg>
            </dd>
          )}
        </div>
      </dl>
    </div>
  )
}
