/** The Suggestions tab of a workflow: open suggestions, details of the selected one, and past outcomes. */

import { RefreshCw } from "lucide-react"
import { useEffect, useRef, useState } from "react"
import { apiPath, post, type Problem } from "../../../api"
import { ago, formatTime, sentence, pluralize } from "../../../format"
import { type Query, usePolling, refetchAfterAction, useNow } from "../../../live"
import { renderInlineCode, Empty, ProblemNote } from "../../../components/basics"
import { type Labels, percent, runningRelease } from "../../../releases/labels"
import { href, updateQueryParams, useRoute } from "../../../route"
import { nameOf } from "../../../session"
import { AutoOptimizeSwitch } from "./AutoOptimizeSwitch"
import { SuggestionCard, StateTag } from "./SuggestionCard"
import { DeclineDialog } from "./DeclineDialog"
import { PastSuggestions } from "./PastSuggestions"
import type { OptimizerState, Suggestion, Experiment } from "./types"
import { ExperimentDialog } from "./ExperimentDialog"
import { nameSuggestions, renderPrediction, renderSuggestionText, explainNoSuggestions } from "./descriptions"
import "./suggestions.css"

interface SuggestionsProps {
  id: string
  stateQuery: Query<OptimizerState>
  known: Labels | undefined
}

export default function Suggestions({ id, stateQuery: { data, error, reload }, known }: SuggestionsProps) {
  usePolling(reload, 3000, !!data?.trying)
  return (
    <div className="suggestions" role="tabpanel" aria-label="Suggestions">
      <ProblemNote problem={error} />
      {data?.missing ? (
        <Empty title="Suggestions are unavailable">{renderInlineCode(sentence(data.missing))}</Empty>
      ) : (
        data && <SuggestionsContent key={id} of={data} known={known} />
      )}
    </div>
  )
}

/**
 * Run the optimizer's analysis. As in the CLI, it runs automatically once per version if the stored results are
 * stale or empty.
 */
function useAnalysis({ id, version, is_stale, suggestions }: OptimizerState) {
  const [isLooking, setLooking] = useState(false)
  const [problem, setProblem] = useState<Problem>()
  const look = () => {
    if (isLooking) return
    setLooking(true)
    setProblem(undefined)
    post(apiPath("workflows", id, "suggestions", "look"))
      .then(refetchAfterAction, setProblem)
      .finally(() => setLooking(false))
  }
  useEffect(() => {
    if (is_stale || !suggestions.length) look()
  }, [version])
  return { look, isLooking, problem }
}

function SuggestionsContent({ of, known }: { of: OptimizerState; known: Labels | undefined }) {
  const { id, version, suggestions, trying } = of
  const selectedNumber = Number(useRoute().query.get("suggestion"))
  const chosen = selectedNumber ? suggestions.find(({ number }) => number === selectedNumber) : suggestions[0]
  const { look, isLooking, problem } = useAnalysis(of)
  // A dialog uses a snapshot, so a new analysis or another user's action does not change it.
  const [dialog, setDialog] = useState<{ verb: "try" | "decline"; one: Suggestion; of: OptimizerState }>()
  const now = useNow(10_000)
  const top = useRef<HTMLParagraphElement>(null)
  const onDone = () => setTimeout(() => top.current?.focus()) // The focused button is about to disappear.
  const isReleasing = !!known && !!runningRelease(known)
  const [title, text] = explainNoSuggestions(of)
  return (
    <>
      <header>
        <p className="hint" ref={top} tabIndex={-1}>
          <span role="status">{isLooking && "Analyzing…"}</span>
          {!isLooking &&
            of.looked_at &&
            `Analyzed version ${version} ${ago(of.looked_at, now).replace(/^now/, "just now")}${of.executions ? ` (${pluralize(of.executions, "execution")})` : ""}.`}
        </p>
        <div className="actions">
          <button className="quiet" aria-disabled={isLooking} onClick={look}>
            <RefreshCw size={13} aria-hidden="true" /> Analyze again
          </button>
          <AutoOptimizeSwitch of={of} />
        </div>
      </header>
      <ProblemNote problem={problem} />
      {of.auto.ended && (
        <p className="note wait">Auto-optimize was turned off: {renderInlineCode(of.auto.ended)}</p>
      )}
      {of.auto.hindered && (
        <p className="note wait">Auto-optimize is idle: {renderInlineCode(of.auto.hindered)}</p>
      )}
      {of.problems.map((one) => (
        <p key={one} className="note wait">
          {renderInlineCode(one)}
        </p>
      ))}
      {trying && <RunningExperiment trying={trying} hasRelease={isReleasing} />}
      {suggestions.length ? (
        <div className="open-ones">
          <ol aria-label="Open suggestions">
            {suggestions.map((one) => (
              <li key={one.number}>
                <button
                  aria-current={one === chosen}
                  onClick={() => updateQueryParams({ suggestion: `${one.number}` })}
                >
                  <span className="figure hint">{one.number}</span>
                  <span className="strong">
                    {renderSuggestionText(one.title)} <StateTag of={one} />
                  </span>
                  <small>{renderPrediction(one.promise.text)}</small>
                </button>
              </li>
            ))}
          </ol>
          {chosen ? (
            <SuggestionCard
              key={`${chosen.number} ${version}`}
              one={chosen}
              of={of}
              blockedReason={
                trying
                  ? "Available after the current test ends."
                  : isReleasing
                    ? "Available after the current release ends."
                    : undefined
              }
              onAction={(verb) => setDialog({ verb, one: chosen, of })}
            />
          ) : (
            <Empty title={`Suggestion ${selectedNumber} is not open`}>
              {of.outcomes.some(({ number }) => number === selectedNumber)
                ? "Its outcome is listed under Past suggestions."
                : "Recent executions may no longer support it."}
            </Empty>
          )}
        </div>
      ) : (
        (!isLooking || of.looked_at) && (
          <Empty title={title}>
            <p>{text}</p>
            {of.executions > 0 && (
              <div className="actions">
                <a className="button" href={href(["analytics"], { workflow: id })}>
                  View analytics
                </a>
              </div>
            )}
          </Empty>
        )
      )}
      <PastSuggestions of={of} />
      {dialog?.verb === "try" && (
        <ExperimentDialog
          {...dialog}
          onDone={() => {
            updateQueryParams({ suggestion: `${dialog.one.number}` })
            onDone()
          }}
          onClose={() => setDialog(undefined)}
        />
      )}
      {dialog?.verb === "decline" && (
        <DeclineDialog
          {...dialog}
          onDone={() => {
            updateQueryParams({ suggestion: undefined })
            onDone()
          }}
          onClose={() => setDialog(undefined)}
        />
      )}
    </>
  )
}

/** Summarizes the running experiment. Its release card, with the wait reason and stop buttons, is above the tabs. */
function RunningExperiment({ trying, hasRelease }: { trying: Experiment; hasRelease: boolean }) {
  const { numbers, waiting, to_version: version, started_by: by } = trying
  return (
    <section className="note being-tried" aria-label="Current test">
      <p>
        <strong>
          Testing {nameSuggestions(numbers)}
          {version > 0 && ` as version ${version}, on ${percent(trying.share)} of new executions`}.
        </strong>{" "}
        {!hasRelease && trying.waits_for && renderSuggestionText(sentence(`Waiting for ${trying.waits_for}`))}
        {waiting.length > 0 && ` Next: ${nameSuggestions(waiting)}.`}
      </p>
      <small>
        Started {formatTime(trying.started_at)} by {by ? nameOf(by) : "auto-optimize"}. The change is rolled
        back unless its gain is confirmed by {formatTime(trying.gives_up_at)}.
      </small>
    </section>
  )
}
