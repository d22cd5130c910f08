/** The details of one suggestion: its predicted benefit, costs, diff and evidence. */

import { ChartColumn, FlaskConical } from "lucide-react"
import { type ReactNode, useMemo } from "react"
import { apiPath, type Json } from "../../../api"
import { brief, shellQuote, words } from "../../../format"
import { Canvas } from "../../../graph/Canvas"
import { isLongNumber } from "../../../json"
import { useQuery } from "../../../live"
import {
  renderInlineCode,
  CommandLine,
  CopyButton,
  Collapsible,
  ProblemNote,
} from "../../../components/basics"
import { Changes } from "../../../components/diff/Changes"
import {
  diffDefinitions,
  edgeKey,
  diffStepStyle,
  summarizeDiff,
} from "../../../components/diff/definitionDiff"
import { href } from "../../../route"
import { IfPermitted } from "../../../session"
import type { Evidence, SuggestionDetails, OptimizerState, Suggestion } from "./types"
import { renderPrediction, renderSuggestionText, describeTrackRecord } from "./descriptions"

const FEW_STEPS = 5
const CELL_MAX = 300 // In characters.

export const StateTag = ({ of: { state } }: { of: Suggestion }) =>
  state !== "open" && (
    <span className={`tag standing ${state === "trying" ? "is-being_released" : "is-waiting"}`}>
      {state === "trying" ? "testing" : "queued"}
    </span>
  )

interface SuggestionCardProps {
  one: Suggestion
  of: OptimizerState
  /** The reason that no experiment can start right now. */
  blockedReason: string | undefined
  onAction: (verb: "try" | "decline") => void
}

export function SuggestionCard({
  one,
  of: { id, version, kinds },
  blockedReason,
  onAction,
}: SuggestionCardProps) {
  const number = `${one.number}`
  return (
    <article className="card" aria-label={`Suggestion ${number}`}>
      <header>
        <h2>{renderSuggestionText(one.title)}</h2>
        <StateTag of={one} />
        {one.state === "open" && (
          <IfPermitted may="workflows:write">
            <div className="actions">
              {blockedReason && <small>{blockedReason}</small>}
              <button onClick={() => onAction("decline")}>Decline…</button>
              <button className="primary" disabled={!!blockedReason} onClick={() => onAction("try")}>
                <FlaskConical size={14} aria-hidden="true" /> Test…
              </button>
            </div>
          </IfPermitted>
        )}
      </header>
      <dl className="said">
        <DetailRow name="Predicted gain">
          <span className="strong">{renderPrediction(one.promise.text)}</span> <em>with 90% confidence</em>
        </DetailRow>
        <DetailList name="Risks" texts={one.could_differ} look="wait" />
        <DetailList name="Costs" texts={one.costs.length ? one.costs : ["None known"]} />
        <DetailList name="Assumptions" texts={one.assumes} />
        <DetailRow name="Auto-optimize">
          {one.needs_person ? (
            <>
              Not eligible:{" "}
              {one.could_differ.includes(one.needs_person)
                ? "see the risks above"
                : renderInlineCode(one.needs_person)}
            </>
          ) : (
            "Eligible, because it cannot change a result"
          )}
        </DetailRow>
        <DetailRow name="Category">
          {words(one.kind)}: {describeTrackRecord(kinds.find(({ kind }) => kind === one.kind))}
        </DetailRow>
      </dl>
      <Patch path={apiPath("workflows", id, "suggestions", number)} />
      <section aria-label="Evidence">
        <header>
          <h3>Evidence{one.evidence.version !== version && ` from version ${one.evidence.version}`}</h3>
          <a
            className="button quiet"
            href={href(["analytics"], { tab: "sql", workflow: id, suggestion: number })}
          >
            <ChartColumn size={14} aria-hidden="true" /> Open in Analytics
          </a>
        </header>
        <p>{renderInlineCode(one.evidence.text)}</p>
        <EvidenceTable of={one.evidence} />
        <Collapsible title="SQL query">
          <div className="command to-copy">
            <span>{one.evidence.sql}</span>
            <CopyButton text={one.evidence.sql} label="Copy query" />
          </div>
        </Collapsible>
        <Collapsible title="Export as a patch">
          <CommandLine
            text={`thaiyyal-node workflows optimizations show ${shellQuote(id)} ${number} --patch`}
          />
        </Collapsible>
      </section>
    </article>
  )
}

const DetailRow = ({ name, children }: { name: string; children: ReactNode }) => (
  <div>
    <dt>{name}</dt>
    <dd>{children}</dd>
  </div>
)

export const DetailList = ({ name, texts, look }: { name: string; texts: string[]; look?: string }) =>
  texts.length > 0 && (
    <div>
      <dt>{name}</dt>
      {texts.map((text, index) => (
        <dd key={index} className={look}>
          {renderInlineCode(text)}
        </dd>
      ))}
    </div>
  )

/** Shows a suggestion's diff. It is fetched once, because the edits of an open suggestion never change. */
function Patch({ path }: { path: string }) {
  const { data, error } = useQuery<SuggestionDetails>(path, { live: false })
  const changed = useMemo(() => data && diffDefinitions(data.before, data.after), [data])
  return (
    <section aria-label="Proposed change">
      <h3>
        {data && changed
          ? `Proposed change to version ${data.version}: ${summarizeDiff(changed)}`
          : "Proposed change"}
      </h3>
      <ProblemNote problem={error} />
      {!error && (
        <div className={`patched ${(changed?.union.nodes?.length ?? 0) > FEW_STEPS ? "tall" : ""}`}>
          {changed && (
            <Canvas
              definition={changed.union}
              look={(step) => diffStepStyle(changed, step)}
              edgeClass={(edge) => changed.edges.get(edgeKey(edge)) ?? ""}
              isInText
            />
          )}
        </div>
      )}
      {changed && <Changes of={changed} />}
    </section>
  )
}

const isNumber = (value: Json) => typeof value === "number" || isLongNumber(value)

function EvidenceTable({ of: { columns, rows } }: { of: Evidence }) {
  const alignments = columns.map((_, index) => (rows.some((row) => isNumber(row[index])) ? "numeric" : ""))
  return (
    <div className="scroll evidence" role="region" aria-label="Evidence data" tabIndex={0}>
      <table className="plain">
        <thead>
          <tr>
            {columns.map((name, index) => (
              <th key={index} scope="col" className={alignments[index]}>
                {name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, line) => (
            <tr key={line}>
              {row.map((value, index) => (
                <td key={index} className={`mono ${alignments[index]}`}>
                  {value === null ? <em>NULL</em> : brief(value, CELL_MAX)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
