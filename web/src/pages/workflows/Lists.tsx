/** The lists next to a workflow's graph: labels, label history, versions, and the versions still in use. */

import { X } from "lucide-react"
import { useState } from "react"
import type { Workflow } from "../../api"
import { formatUtcTime, formatTime, pluralize } from "../../format"
import { useQuery } from "../../live"
import { ProblemNote } from "../../components/basics"
import {
  labelOf,
  type Labels,
  LIVE,
  expectedVersion,
  versionStatusOf,
  describeLabelTarget,
  describeLabelMove,
  runningRelease,
} from "../../releases/labels"
import { type Versions, versionsUrl } from "../../releases/PinField"
import { updateQueryParams } from "../../route"
import { IfPermitted, nameOf } from "../../session"
import type { OpenLabelAction } from "./LabelActionDialog"

const INITIAL_ROWS = 5 // Few enough that the lists below stay visible.

export interface VersionUsage {
  versions: { version: number; executions: number }[]
  node_labels: {
    labels: Record<string, string>
    versions: number[]
    executions: number
    /** A label points to one of these versions. */
    starts: boolean
    nodes: number
  }[]
}

const show = (version: number) => updateQueryParams({ version: `${version}`, against: undefined })

export function VersionStatusTag({ known, version }: { known: Labels | undefined; version: Workflow }) {
  const status = known && versionStatusOf(known, version)
  return status && <span className={`tag standing is-${status.replace(" ", "_")}`}>{status}</span>
}

export function LabelList({
  known,
  shown,
  openAction,
}: {
  known: Labels
  shown: number
  openAction: OpenLabelAction
}) {
  return (
    <section aria-label="Labels">
      <header>
        <h2>Labels</h2>
        <IfPermitted may="workflows:write">
          <button onClick={() => openAction({ verb: "label", label: "", version: shown })}>
            Create label…
          </button>
        </IfPermitted>
      </header>
      {!labelOf(known) && (
        <p className="wait">No version is live. To start this workflow, choose a version or a label.</p>
      )}
      <ul className="versions">
        {known.labels.map((one) => {
          const label = one.name
          return (
            <li key={label}>
              <b>{label}</b>
              <button className="link" onClick={() => show(expectedVersion(known, label))}>
                {describeLabelTarget(known, one)}
              </button>
              {!runningRelease(known, label) && (
                <span className="actions">
                  {!!one.before && (
                    <IfPermitted may="executions:operate">
                      <button
                        aria-label={`Roll back ${label}`}
                        onClick={() => openAction({ verb: "rollback", label })}
                      >
                        Roll back…
                      </button>
                    </IfPermitted>
                  )}
                  {label !== LIVE && (
                    <IfPermitted may="workflows:write">
                      <button
                        aria-label={`Move ${label}`}
                        onClick={() => openAction({ verb: "label", label })}
                      >
                        Move…
                      </button>
                      <button
                        className="icon quiet"
                        aria-label={`Remove ${label}`}
                        title="Remove"
                        onClick={() => openAction({ verb: "unlabel", label })}
                      >
                        <X size={14} />
                      </button>
                    </IfPermitted>
                  )}
                </span>
              )}
            </li>
          )
        })}
      </ul>
    </section>
  )
}

export function MoveList({ known: { moves } }: { known: Labels }) {
  const [isAll, setAll] = useState(false)
  if (!moves.length) return null
  return (
    <section aria-label="Label history">
      <h2>Label history</h2>
      <ol className="versions moves">
        {(isAll ? moves : moves.slice(0, INITIAL_ROWS)).map((move) => (
          <li key={move.number}>
            <span className={/back|expire/.test(move.action) ? "bad" : ""}>
              <b>{move.label}</b> {describeLabelMove(move)}
            </span>
            <small title={formatUtcTime(move.at)}>{formatTime(move.at)}</small>
            <p className="hint">
              by <span title={move.by}>{nameOf(move.by) || "the cluster"}</span>
              {move.reason && `: ${move.reason}`}
            </p>
          </li>
        ))}
      </ol>
      {moves.length > INITIAL_ROWS && (
        <button className="link" onClick={() => setAll(!isAll)}>
          {isAll ? "Show less" : "Show full history"}
        </button>
      )}
    </section>
  )
}

interface VersionsProps {
  newest: Versions | undefined
  known: Labels | undefined
  shown: Workflow
  against: string
}

export function VersionList({ newest, known, shown, against }: VersionsProps) {
  /**
   * The pagination cursor. 0 shows the whole newest page. Undefined shows its first rows, plus labelled and selected
   * versions.
   */
  const [before, setBefore] = useState<number>()
  const older = useQuery<Versions>(before ? `${versionsUrl(shown.id)}&before=${before}` : null, {
    gap_ms: 2000,
  })
  const { versions = [], next_before } = (before ? older.data : newest) ?? {}
  const listed = versions.filter(
    ({ version, labels }, index) =>
      before !== undefined ||
      index < INITIAL_ROWS ||
      labels?.length ||
      [shown.version, +against].includes(version),
  )
  const next = listed.length < versions.length ? 0 : (next_before ?? undefined)
  return (
    <section aria-label="Versions">
      <h2>Versions</h2>
      <ProblemNote problem={older.error} />
      <ol className="versions">
        {listed.map((one) => (
          <li key={one.version} aria-current={one.version === shown.version}>
            <button className="link strong" onClick={() => show(one.version)}>
              Version {one.version}
            </button>
            <VersionStatusTag known={known} version={one} />
            <small>{formatTime(one.created_at)}</small>
            {one.version !== shown.version && (
              <button
                aria-pressed={+against === one.version}
                onClick={() =>
                  updateQueryParams({ against: +against === one.version ? undefined : `${one.version}` })
                }
              >
                Compare
              </button>
            )}
            {!!one.signers?.length && <p className="hint">Signed by {one.signers.join(" and ")}</p>}
            {one.description && <p className="hint">{one.description}</p>}
          </li>
        ))}
      </ol>
      {(next ?? before) !== undefined && (
        <button className="link" onClick={() => setBefore(next)}>
          {next === undefined ? "Show latest versions" : "Show older versions"}
        </button>
      )}
    </section>
  )
}

/** Lists the versions and node labels in use. `onMove` is omitted if there is no other version to migrate to. */
export function VersionUsageList({ use, onMove }: { use: VersionUsage; onMove?: () => void }) {
  const used = use.versions.filter(({ executions }) => executions)
  return (
    <>
      {used.length > 0 && (
        <section aria-label="In progress">
          <header>
            <h2>In progress</h2>
            <IfPermitted may="executions:operate">
              {onMove && <button onClick={onMove}>Migrate executions…</button>}
            </IfPermitted>
          </header>
          <ul className="versions">
            {used.map(({ version, executions }) => (
              <li key={version}>
                {pluralize(executions, "execution")} on version {version}
              </li>
            ))}
          </ul>
        </section>
      )}
      {use.node_labels.length > 0 && (
        <section aria-label="Node labels">
          <h2>Node labels</h2>
          <ul className="versions moves">
            {use.node_labels.map(({ labels, versions, executions, starts, nodes }) => {
              const name = Object.entries(labels)
                .map((pair) => pair.join("="))
                .join(",")
              const needs = [
                executions && pluralize(executions, "execution"),
                starts && "new executions",
              ].filter(Boolean)
              return (
                <li key={name}>
                  <code>{name}</code>
                  <small className={needs.length && !nodes ? "bad" : ""}>
                    on {nodes ? pluralize(nodes, "node") : "no live node"}
                  </small>
                  <p className="hint">
                    Version {versions.join(", ")}:{" "}
                    {needs.length
                      ? `required by ${needs.join(" and ")}`
                      : "not required by any execution or label of this workflow"}
                  </p>
                </li>
              )
            })}
          </ul>
        </section>
      )}
    </>
  )
}
