/** A dialog that shows how long an experiment would take, and starts it as a canary release. */

import { useEffect, useState } from "react"
import { apiPath, post, Problem } from "../../../api"
import { renderInlineCode, Dialog, Collapsible, ProblemNote } from "../../../components/basics"
import { Form } from "../../../components/Form"
import { CheckField, TextField } from "../../../components/fields/SimpleFields"
import { percent, parseIntervalSeconds, parseReleaseSteps } from "../../../releases/labels"
import { duration } from "../../../format"
import { DetailList } from "./SuggestionCard"
import type { SuggestionDialogProps } from "./DeclineDialog"
import type { ExperimentPlan } from "./types"
import {
  formatList,
  nameSuggestions,
  approximateDuration,
  renderSuggestionText,
  describePlanDuration,
} from "./descriptions"

const DEBOUNCE_MS = 400

/**
 * Fetch the experiment plan whenever `dependencies` change, and return the previous plan while loading. `bodyOf`
 * throws for invalid input.
 */
function usePlan(path: string, bodyOf: () => object, dependencies: unknown[]) {
  const requestKey = JSON.stringify(dependencies)
  const [result, setResult] = useState<{ requestKey?: string; plan?: ExperimentPlan; problem?: Problem }>({})
  const [retries, setRetries] = useState(0)
  useEffect(() => {
    const stop = new AbortController()
    const fetchPlan = async () => {
      try {
        setResult({ requestKey, plan: await post<ExperimentPlan>(path, bodyOf(), { signal: stop.signal }) })
      } catch (problem) {
        if (!stop.signal.aborted) setResult({ requestKey, problem: problem as Problem })
      }
    }
    const timer = setTimeout(fetchPlan, result.requestKey ? DEBOUNCE_MS : 0)
    return () => {
      clearTimeout(timer)
      stop.abort()
    }
  }, [requestKey, retries])
  return { ...result, isCurrent: result.requestKey === requestKey, again: () => setRetries(retries + 1) }
}

export function ExperimentDialog({
  one,
  of: { id, version, suggestions },
  onDone,
  onClose,
}: SuggestionDialogProps) {
  const [numbers, setNumbers] = useState([one.number])
  const [steps, setSteps] = useState("")
  const [every, setEvery] = useState("")
  const [min, setMin] = useState("")
  const [key, setKey] = useState("")
  const [reason, setReason] = useState("")
  const path = apiPath("workflows", id, "suggestions")
  const bodyOf = () => ({
    numbers,
    steps: steps.trim() ? parseReleaseSteps(steps) : undefined,
    every_s: every.trim() ? parseIntervalSeconds(every) : undefined,
    min: min ? Number(min) : undefined,
    by_key: key.trim() || undefined,
  })
  const { plan, problem, isCurrent, again } = usePlan(`${path}/plan`, bodyOf, [
    numbers,
    steps,
    every,
    min,
    key,
  ])
  const others = suggestions.filter((other) => other !== one && other.state === "open")
  const selected = suggestions.filter(({ number }) => numbers.includes(number))
  const start = async () => {
    await post(`${path}/try`, { ...bodyOf(), reason })
    onDone()
    return `Testing ${nameSuggestions(numbers)}`
  }
  return (
    <Dialog title={`Test ${nameSuggestions(numbers)}`} onClose={onClose}>
      <Form work={start} onDone={onClose}>
        <p>
          <b className="strong">{renderSuggestionText(one.title)}</b> is released as a new version, which gets
          a growing share of new executions. It is rolled back automatically unless it delivers the predicted
          gain over version {version}.
        </p>
        <div className={`plan ${isCurrent ? "" : "outdated"}`} role="status" aria-busy={!isCurrent}>
          {plan ? <PlanSummary plan={plan} /> : !problem && <p className="note">Estimating duration…</p>}
        </div>
        <ProblemNote problem={problem} />
        {problem instanceof Problem && problem.isPassing && (
          <p>
            <button type="button" onClick={again}>
              Retry
            </button>
          </p>
        )}
        <dl className="said">
          <DetailList name="Costs" texts={selected.flatMap(({ costs }) => costs)} />
        </dl>
        <TextField
          label="Reason"
          placeholder="Saved in the label history"
          maxLength={1000}
          value={reason}
          onText={setReason}
        />
        {others.length > 0 && (
          <Collapsible
            title={`Include other suggestions${numbers.length > 1 ? `: ${formatList(numbers.slice(1))}` : ""}`}
          >
            {others.map((other) => (
              <CheckField
                key={other.number}
                label={
                  <>
                    {other.number} {renderSuggestionText(other.title)}
                  </>
                }
                value={numbers.includes(other.number)}
                onChange={(is) =>
                  setNumbers(
                    is ? [...numbers, other.number] : numbers.filter((number) => number !== other.number),
                  )
                }
              />
            ))}
          </Collapsible>
        )}
        <Collapsible title="Release settings">
          <TextField
            label="Stages"
            value={steps}
            onText={setSteps}
            placeholder={plan?.steps.join(", ")}
            hint="Percentage of new executions in each stage."
          />
          <div className="abreast">
            <TextField
              label="Stage duration"
              value={every}
              onText={setEvery}
              placeholder={plan && duration(plan.every_s * 1000)}
              hint="Minimum time in each stage."
            />
            <TextField
              label="Minimum executions"
              type="number"
              min={1}
              value={min}
              onText={setMin}
              hint="Evaluated before the release advances."
            />
          </div>
          <TextField
            label="Routing key"
            value={key}
            onText={setKey}
            placeholder="inputs.customer"
            hint="Executions with the same key get the same version. If empty, each is assigned independently."
          />
        </Collapsible>
        <footer>
          <button className="primary" disabled={!plan || !isCurrent}>
            Start test
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}

function PlanSummary({ plan }: { plan: ExperimentPlan }) {
  const { rounds, steps, warnings } = plan
  return (
    <div className={`note ${warnings.length ? "wait" : ""}`}>
      <strong>{describePlanDuration(plan)}</strong> The stages are {formatList(steps.map(percent))}, and the
      test times out after {approximateDuration(plan.gives_up_after_s)}.
      {rounds.length > 1 &&
        ` The suggestions are tested in turn, to measure the effect of each: ${rounds.map(formatList).join(", then ")}.`}
      {warnings.map((text) => (
        <div key={text} className="wait">
          {renderInlineCode(text)}
        </div>
      ))}
    </div>
  )
}
