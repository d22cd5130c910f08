/**
 * Shows a fork's dry run: the results that it would reuse, the steps that it would run, and the writes that it would
 * repeat.
 */

import { useEffect, useMemo, useState } from "react"
import { apiPath } from "../../../api"
import { count, sentence } from "../../../format"
import { useReader } from "../../../masks/RevealScope"
import { ProblemNote } from "../../../components/basics"
import { renderInlineCode } from "../../../components/inlineCode"
import { keyOf } from "../replay"
import { type RequestOutcome, useLatestRequest } from "./latestRequest"
import type { ForkDryRun, StepInstance } from "./types"
import "./later.css"

const DEBOUNCE_MS = 350
const NAMED_MAX = 12
const SUMMARY_LINES = 2 // The rows of the preview say the same.

/**
 * Dry-run a fork. `body` must be a new function after each edit. `own` is the outcome for the current `body`, if
 * there is one.
 */
export function useForkDryRun(id: string, body: (() => Promise<object>) | undefined) {
  const reader = useReader()
  const [tries, setTries] = useState(0)
  const request = useMemo(
    () =>
      body &&
      (async (signal: AbortSignal) =>
        reader.post<ForkDryRun>(
          apiPath("executions", id, "fork"),
          { ...(await body()), dry_run: true },
          signal,
        )),
    [id, body, reader, tries],
  )
  const [debounced, setDebounced] = useState(() => request)
  useEffect(() => {
    const timer = setTimeout(() => setDebounced(() => request), DEBOUNCE_MS)
    return () => clearTimeout(timer)
  }, [request])
  const { outcome, lastSuccess } = useLatestRequest(debounced === request ? request : undefined)
  const own = request && outcome?.request === request && !outcome.isPassing ? outcome : undefined
  return { own, earlier: lastSuccess?.response, again: () => setTries(tries + 1) }
}

interface ForkPreviewProps {
  own: RequestOutcome<ForkDryRun> | undefined
  /** The previous result, shown while loading so that the layout does not jump. */
  earlier: ForkDryRun | undefined
  again: () => void
  /** The validation error that prevents a dry run. */
  validationMessage: string
}

export function ForkPreview({ own, earlier, again, validationMessage }: ForkPreviewProps) {
  const shown = own ? own.response : earlier
  return (
    <section className="forecast" aria-label="Fork preview" aria-busy={!own && !validationMessage}>
      <h3 aria-live="polite">{validationMessage || (own ? "Fork preview" : "Loading preview…")}</h3>
      <ProblemNote problem={own?.problem} />
      {own?.problem?.isPassing && (
        <button type="button" onClick={again}>
          Retry
        </button>
      )}
      {shown && (
        <dl className={own ? "" : "outdated"} inert={!own}>
          <Row
            title="Reused results"
            total={shown.counts.kept}
            steps={shown.kept}
            note={({ given }) => given && "overridden"}
          />
          <Row
            title="Reused, but stale"
            total={shown.counts.stale}
            steps={shown.kept.filter(({ stale }) => stale?.length)}
            note={({ stale }) => `used the old ${stale!.join(", ")}`}
            isWarning
          />
          <Row
            title="Steps to run"
            total={shown.counts.runs}
            steps={shown.runs}
            note={({ certain, expected }) => !certain && (expected ? "likely" : "may run")}
          />
          <Row
            title="Repeated writes"
            total={shown.counts.writes_again}
            steps={shown.writes_again}
            note={({ event, in_doubt }) => (in_doubt ? "in doubt" : !!event && `sent at event ${event}`)}
            isWarning
          />
        </dl>
      )}
      {shown?.lines.slice(SUMMARY_LINES).map((line) => (
        <p key={line} className="hint">
          {renderInlineCode(sentence(line))}
        </p>
      ))}
    </section>
  )
}

/** Warns that the fork would reuse results that were computed from a value that it changes. */
export function StaleWarning({ forecast }: { forecast: ForkDryRun | undefined }) {
  const stale = forecast?.kept.filter((one) => one.stale?.length)
  if (!forecast || !stale?.length) return null
  const names = stale.slice(0, NAMED_MAX).map(({ step, path }) => keyOf(step, path))
  const more = forecast.counts.stale - names.length
  return (
    <p className="note wait">
      These steps used the old value of {[...new Set(stale.flatMap((one) => one.stale!))].join(", ")}, and do
      not run again: {names.join(", ")}
      {more > 0 && ` and ${count(more)} more`}. To apply your change to them, fork from an earlier point.
    </p>
  )
}

/** Warns about the writes that the fork would repeat under its own idempotency keys. */
export function RepeatWarning({ forecast }: { forecast: ForkDryRun | undefined }) {
  if (!forecast?.writes_again.length) return null
  const names = [...forecast.writes_again]
    .sort((one, other) => +!!other.in_doubt - +!!one.in_doubt)
    .slice(0, NAMED_MAX)
    .map(({ step, path, in_doubt }) => keyOf(step, path) + (in_doubt ? " (in doubt)" : ""))
  const more = forecast.counts.writes_again - names.length
  return (
    <p className="note wait">
      The fork repeats these steps under new idempotency keys, so their writes may take effect twice:{" "}
      {names.join(", ")}
      {more > 0 && ` and ${count(more)} more`}.
    </p>
  )
}

interface RowProps<T> {
  title: string
  total: number
  steps: T[]
  note: (step: T) => string | false | undefined
  isWarning?: boolean
}

function Row<T extends StepInstance>({ title, total, steps, note, isWarning }: RowProps<T>) {
  const [isExpanded, setExpanded] = useState(false)
  const named = isExpanded ? steps : steps.slice(0, NAMED_MAX)
  const more = `and ${count(total - named.length)} more`
  return (
    <div>
      <dt className={isWarning && total ? "wait" : ""}>
        {title}
        {total > 0 && `: ${count(total)}`}
      </dt>
      <dd>
        {!total && <span className="hint">None</span>}
        {named.map((one, index) => (
          <span key={index}>
            <code>{keyOf(one.step, one.path)}</code> {note(one) && <small>{note(one)}</small>}{" "}
          </span>
        ))}
        {named.length < steps.length ? (
          <button type="button" className="link" onClick={() => setExpanded(true)}>
            {more}
          </button>
        ) : (
          named.length < total && <span className="hint">{more}</span>
        )}
      </dd>
    </div>
  )
}
