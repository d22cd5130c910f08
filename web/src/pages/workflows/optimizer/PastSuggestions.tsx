/** The outcomes of past suggestions, and how often each kind delivered its predicted benefit. */

import { useState } from "react"
import { formatUtcTime, formatTime, words } from "../../../format"
import { href } from "../../../route"
import { nameOf } from "../../../session"
import type { SuggestionOutcome, OptimizerState } from "./types"
import { renderPrediction, renderSuggestionText, describeTrackRecord } from "./descriptions"

const INITIAL_ROWS = 10

/** Maps each outcome to its label and to the status whose color it uses. */
const OUTCOME_STYLES: Record<string, [string, string] | undefined> = {
  kept: ["succeeded", "completed"],
  broken: ["gain too small", "failed"],
  worse: ["performed worse", "failed"],
  turned_back: ["failed canary", "failed"],
  gave_up: ["timed out", "cancelled"],
  unproven: ["live, unproven", "suspect"],
}

export function PastSuggestions({ of: { id, outcomes, kinds } }: { of: OptimizerState }) {
  const [isAll, setAll] = useState(false)
  const tried = kinds.filter(({ tried }) => tried)
  if (!outcomes.length && !tried.length) return null
  return (
    <section className="card" aria-label="Past suggestions">
      <h2>Past suggestions</h2>
      {outcomes.length ? (
        <ol className="outcomes">
          {(isAll ? outcomes : outcomes.slice(0, INITIAL_ROWS)).map((one) => (
            <OutcomeRow key={`${one.number} ${one.at}`} id={id} one={one} />
          ))}
        </ol>
      ) : (
        <p className="hint">No suggestions for this workflow have been tested or declined.</p>
      )}
      {outcomes.length > INITIAL_ROWS && (
        <p>
          <button className="link" onClick={() => setAll(!isAll)}>
            {isAll ? "Show less" : `Show all ${outcomes.length}`}
          </button>
        </p>
      )}
      {tried.length > 0 && (
        <p className="line">
          <small>In all workflows:</small>
          {tried.map((one) => (
            <span key={one.kind} className="tag">
              {words(one.kind)}: {describeTrackRecord(one)}
              {one.is_hidden && ", no longer suggested"}
            </span>
          ))}
        </p>
      )}
    </section>
  )
}

function OutcomeRow({ id, one }: { id: string; one: SuggestionOutcome }) {
  const [label, status] = OUTCOME_STYLES[one.outcome] ?? [words(one.outcome), "cancelled"]
  const isUserText = one.outcome === "declined" // A user's text is not parsed for markup.
  return (
    <li>
      <span className={`status is-${status}`}>
        <i aria-hidden="true" />
        {label}
      </span>
      <div>
        <span className="figure hint">{one.number}</span>{" "}
        <span className="strong">{renderSuggestionText(one.title)}</span>
        {one.text && <p>{isUserText ? `“${one.text}”` : renderSuggestionText(one.text)}</p>}
        <p className="hint">Predicted gain: {renderPrediction(one.promised)}</p>
      </div>
      <small>
        {!!one.version && (
          <>
            <a href={href(["workflows", id], { version: `${one.version}` })}>version {one.version}</a>,{" "}
          </>
        )}
        <time title={formatUtcTime(one.at)}>{formatTime(one.at)}</time>
        {one.by && ` by ${nameOf(one.by)}`}
      </small>
    </li>
  )
}
