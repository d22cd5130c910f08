/** What a fork would keep, run and send again, as its dry run tells it. */

import { useEffect, useMemo, useState } from "react"
import { at } from "../../../api"
import { count } from "../../../format"
import { useReader } from "../../../masks/Showing"
import { ProblemNote } from "../../../parts/basics"
import { keyOf } from "../replay"
import { type Outcome, useLatest } from "./latest"
import type { Forecast, Placed } from "./shapes"
import "./later.css"

const REST_MS = 350 // after a letter
const NAMED_MAX = 12

/** The outcome for just this `body`, which is another function after each change; none while there is no body. */
export function useForecast(id: string, body: (() => Promise<object>) | undefined) {
  const reader = useReader()
  const [tries, setTries] = useState(0)
  const question = useMemo(
    () =>
      body &&
      (async (signal: AbortSignal) =>
        reader.post<Forecast>(at("executions", id, "fork"), { ...(await body()), dry_run: true }, signal)),
    [id, body, reader, tries],
  )
  const [rested, setRested] = useState(() => question)
  useEffect(() => {
    const timer = setTimeout(() => setRested(() => question), REST_MS)
    return () => clearTimeout(timer)
  }, [question])
  const { outcome, answered } = useLatest(rested === question ? question : undefined)
  const own = question && outcome?.question === question && !outcome.isPassing ? outcome : undefined
  return { own, earlier: answered?.answer, again: () => setTries(tries + 1) }
}

interface ForecastProps {
  own: Outcome<Forecast> | undefined
  /** Holds the place meanwhile, so that the dialog does not jump. */
  earlier: Forecast | undefined
  again: () => void
  /** What has to be filled in first. */
  lacking: string
}

export function ForecastView({ own, earlier, again, lacking }: ForecastProps) {
  const shown = own ? own.answer : earlier
  return (
    <section className="forecast" aria-label="What the fork would do" aria-busy={!own && !lacking}>
      <h3 role="status">
        {lacking || (own ? "What the fork would do" : "Finding out what the fork would do…")}
      </h3>
      <ProblemNote problem={own?.problem} />
      {own?.problem?.isPassing && (
        <button type="button" onClick={again}>
          Try again
        </button>
      )}
      {shown && (
        <dl className={own ? "" : "outdated"} inert={!own}>
          <Row
            title="Kept"
            total={shown.counts.kept}
            steps={shown.kept}
            note={({ given }) => given && "given"}
          />
          <Row
            title="Kept, but stale"
            total={shown.counts.stale}
            steps={shown.kept.filter(({ stale }) => stale?.length)}
            note={({ stale }) => `has read the old ${stale!.join(", ")}`}
            isWarning
          />
          <Row
            title="Runs"
            total={shown.counts.runs}
            steps={shown.runs}
            note={({ certain }) => certain === false && "perhaps"}
          />
          <Row
            title="Writes sent again"
            total={shown.counts.writes_again}
            steps={shown.writes_again}
            note={({ event, in_doubt }) => (in_doubt ? "in doubt" : !!event && `sent at event ${event}`)}
            isWarning
          />
        </dl>
      )}
    </section>
  )
}

/** Warns about the writes that the fork would repeat under its own idempotency keys. */
export function RepeatWarning({ forecast }: { forecast: Forecast | undefined }) {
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

function Row<T extends Placed>({ title, total, steps, note, isWarning }: RowProps<T>) {
  const [isWhole, setWhole] = useState(false)
  const named = isWhole ? steps : steps.slice(0, NAMED_MAX)
  const more = `and ${count(total - named.length)} more`
  return (
    <div>
      <dt className={isWarning && total ? "wait" : ""}>
        {title}
        {total > 0 && `: ${count(total)}`}
      </dt>
      <dd>
        {!total && <span className="hint">nothing</span>}
        {named.map((one, place) => (
          <span key={place}>
            <code>{keyOf(one.step, one.path)}</code> {note(one) && <small>{note(one)}</small>}{" "}
          </span>
        ))}
        {named.length < steps.length ? (
          <button type="button" className="link" onClick={() => setWhole(true)}>
            {more}
          </button>
        ) : (
          named.length < total && <span className="hint">{more}</span>
        )}
      </dd>
    </div>
  )
}
