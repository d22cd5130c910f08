/** Beside the graph of a workflow: its labels and their moves, its versions, and what executions still need. */

import { X } from "lucide-react"
import { useState } from "react"
import type { Workflow } from "../../api"
import { fullMoment, moment, several } from "../../format"
import { useQuery } from "../../live"
import { ProblemNote } from "../../parts/basics"
import {
  labelOf,
  type Labels,
  LIVE,
  seenAt,
  standingOf,
  toldLabel,
  toldMove,
  underWay,
} from "../../releases/labels"
import { type Versions, versionsAt } from "../../releases/PinField"
import { refine } from "../../route"
import { If, nameOf } from "../../session"
import type { Ask } from "./Moving"

const AT_FIRST = 5 // of moves and versions: what stands below them is to be seen, too

export interface Use {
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

const show = (version: number) => refine({ version: `${version}`, against: undefined })

export function StandingTag({ known, version }: { known: Labels | undefined; version: Workflow }) {
  const standing = known && standingOf(known, version)
  return standing && <span className={`tag standing is-${standing.replace(" ", "_")}`}>{standing}</span>
}

export function LabelList({ known, shown, ask }: { known: Labels; shown: number; ask: Ask }) {
  return (
    <section aria-label="Labels">
      <header>
        <h2>Labels</h2>
        <If may="workflows:write">
          <button onClick={() => ask({ verb: "label", label: "", version: shown })}>New label…</button>
        </If>
      </header>
      {!labelOf(known) && (
        <p className="wait">No version is live: a start has to name a version or a label.</p>
      )}
      <ul className="versions">
        {known.labels.map((one) => {
          const label = one.name
          return (
            <li key={label}>
              <b>{label}</b>
              <button className="link" onClick={() => show(seenAt(known, label))}>
                {toldLabel(known, one)}
              </button>
              {!underWay(known, label) && (
                <span className="actions">
                  {!!one.before && (
                    <If may="executions:operate">
                      <button
                        aria-label={`Roll back ${label}`}
                        onClick={() => ask({ verb: "rollback", label })}
                      >
                        Roll back…
                      </button>
                    </If>
                  )}
                  {label !== LIVE && (
                    <If may="workflows:write">
                      <button aria-label={`Move ${label}`} onClick={() => ask({ verb: "label", label })}>
                        Move…
                      </button>
                      <button
                        className="icon quiet"
                        aria-label={`Remove ${label}`}
                        title="Remove"
                        onClick={() => ask({ verb: "unlabel", label })}
                      >
                        <X size={14} />
                      </button>
                    </If>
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
    <section aria-label="Moves of labels">
      <h2>Moves of labels</h2>
      <ol className="versions moves">
        {(isAll ? moves : moves.slice(0, AT_FIRST)).map((move) => (
          <li key={move.number}>
            <span className={/back|expire/.test(move.action) ? "bad" : ""}>
              <b>{move.label}</b> {toldMove(move)}
            </span>
            <small title={fullMoment(move.at)}>{moment(move.at)}</small>
            <p className="hint">
              by <span title={move.by}>{nameOf(move.by) || "the cluster"}</span>
              {move.reason && `: ${move.reason}`}
            </p>
          </li>
        ))}
      </ol>
      {moves.length > AT_FIRST && (
        <button className="link" onClick={() => setAll(!isAll)}>
          {isAll ? "Only the latest moves" : "Earlier moves"}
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
  /** 0: all of the newest page; nothing: the first of it, and those that matter. */
  const [before, setBefore] = useState<number>()
  const older = useQuery<Versions>(before ? `${versionsAt(shown.id)}&before=${before}` : null, {
    live: false,
  })
  const { versions = [], next_before } = (before ? older.data : newest) ?? {}
  const listed = versions.filter(
    ({ version, labels }, place) =>
      before !== undefined ||
      place < AT_FIRST ||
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
            <StandingTag known={known} version={one} />
            <small>{moment(one.created_at)}</small>
            {one.version !== shown.version && (
              <button
                aria-pressed={+against === one.version}
                onClick={() => refine({ against: +against === one.version ? undefined : `${one.version}` })}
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
          {next === undefined ? "Only the latest versions" : "Older versions"}
        </button>
      )}
    </section>
  )
}

/** `onMove`: absent while there is no other version. */
export function UseList({ use, onMove }: { use: Use; onMove?: () => void }) {
  const used = use.versions.filter(({ executions }) => executions)
  return (
    <>
      {used.length > 0 && (
        <section aria-label="Under way">
          <header>
            <h2>Under way</h2>
            <If may="executions:operate">{onMove && <button onClick={onMove}>Move executions…</button>}</If>
          </header>
          <ul className="versions">
            {used.map(({ version, executions }) => (
              <li key={version}>
                {several(executions, "execution")} of version {version}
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
              const needs = [executions && several(executions, "execution"), starts && "new starts"].filter(
                Boolean,
              )
              return (
                <li key={name}>
                  <code>{name}</code>
                  <small className={needs.length && !nodes ? "bad" : ""}>
                    on {nodes ? several(nodes, "node") : "no live node"}
                  </small>
                  <p className="hint">
                    Version {versions.join(", ")}:{" "}
                    {needs.length
                      ? `needed by ${needs.join(" and ")}`
                      : "no execution or label of this workflow needs it"}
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
