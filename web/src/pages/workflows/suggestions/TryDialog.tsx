/** Has suggestions tried by a release, once the node has said how long that takes. */

import { useEffect, useState } from "react"
import { at, post, Problem } from "../../../api"
import { askAgain } from "../../../live"
import { coded, Dialog, Fold, ProblemNote } from "../../../parts/basics"
import { Form } from "../../../parts/Form"
import { CheckField, TextField } from "../../../parts/SimpleFields"
import { percent, secondsOf, stepsOf } from "../../../releases/labels"
import { duration } from "../../../format"
import { Each } from "./Chosen"
import type { AnswerProps } from "./DeclineDialog"
import type { Plan } from "./shapes"
import { listed, named, roughly, shown, toldTime } from "./wording"

const PAUSE_MS = 400 // somebody types

/** What would come of `bodyOf()`, which throws for what is mistyped. The last plan stays while `asked` is answered. */
function usePlan(path: string, bodyOf: () => object, asked: unknown[]) {
  const question = JSON.stringify(asked)
  const [answer, setAnswer] = useState<{ question?: string; plan?: Plan; problem?: Problem }>({})
  const [turn, setTurn] = useState(0)
  useEffect(() => {
    const stop = new AbortController()
    const ask = async () => {
      try {
        setAnswer({ question, plan: await post<Plan>(path, bodyOf(), { signal: stop.signal }) })
      } catch (problem) {
        if (!stop.signal.aborted) setAnswer({ question, problem: problem as Problem })
      }
    }
    const timer = setTimeout(ask, answer.question ? PAUSE_MS : 0)
    return () => {
      clearTimeout(timer)
      stop.abort()
    }
  }, [question, turn])
  return { ...answer, isCurrent: answer.question === question, again: () => setTurn(turn + 1) }
}

export function TryDialog({ one, of: { id, version, suggestions }, onDone, onClose }: AnswerProps) {
  const [numbers, setNumbers] = useState([one.number])
  const [steps, setSteps] = useState("")
  const [every, setEvery] = useState("")
  const [min, setMin] = useState("")
  const [key, setKey] = useState("")
  const [reason, setReason] = useState("")
  const path = at("workflows", id, "suggestions")
  const bodyOf = () => ({
    numbers,
    steps: steps.trim() ? stepsOf(steps) : undefined,
    every_s: every.trim() ? secondsOf(every) : undefined,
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
  const taken = suggestions.filter(({ number }) => numbers.includes(number))
  const begin = async () => {
    await post(`${path}/try`, { ...bodyOf(), reason })
    askAgain()
    onDone()
    return `Trying ${named(numbers)}`
  }
  return (
    <Dialog title={`Try ${named(numbers)}`} onClose={onClose}>
      <Form work={begin} onDone={onClose}>
        <p>
          <b className="strong">{shown(one.title)}</b> becomes a version that gets a growing share of the
          starts. It stays if it keeps its promise beside version {version}; if not, it turns back by itself.
        </p>
        <div className={`plan ${isCurrent ? "" : "outdated"}`} role="status" aria-busy={!isCurrent}>
          {plan ? (
            <Planned plan={plan} />
          ) : (
            !problem && <p className="note">It is being worked out how long that takes…</p>
          )}
        </div>
        <ProblemNote problem={problem} />
        {problem instanceof Problem && problem.isPassing && (
          <p>
            <button type="button" onClick={again}>
              Ask again
            </button>
          </p>
        )}
        <dl className="said">
          <Each name="Costs" texts={taken.flatMap(({ costs }) => costs)} />
        </dl>
        <TextField
          label="Reason"
          placeholder="kept with the move"
          maxLength={1000}
          value={reason}
          onText={setReason}
        />
        {others.length > 0 && (
          <Fold title={`Try others with it${numbers.length > 1 ? `: ${listed(numbers.slice(1))}` : ""}`}>
            {others.map((other) => (
              <CheckField
                key={other.number}
                label={
                  <>
                    {other.number} {shown(other.title)}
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
          </Fold>
        )}
        <Fold title="Steps of the release">
          <TextField
            label="Steps"
            value={steps}
            onText={setSteps}
            placeholder={plan?.steps.join(", ")}
            hint="Percent of the starts."
          />
          <div className="abreast">
            <TextField
              label="Interval"
              value={every}
              onText={setEvery}
              placeholder={plan && duration(plan.every_s * 1000)}
              hint="The least time of a step."
            />
            <TextField
              label="Minimum"
              type="number"
              min={1}
              value={min}
              onText={setMin}
              hint="Judged executions to go on."
            />
          </div>
          <TextField
            label="Key"
            value={key}
            onText={setKey}
            placeholder="inputs.customer"
            hint="Starts with the same value stay on one side. Empty: each is drawn alone."
          />
        </Fold>
        <footer>
          <button className="primary" disabled={!plan || !isCurrent}>
            {numbers.length > 1 ? "Try them" : "Try it"}
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}

function Planned({ plan }: { plan: Plan }) {
  const { rounds, steps, warnings } = plan
  return (
    <div className={`note ${warnings.length ? "wait" : ""}`}>
      <strong>{toldTime(plan)}</strong> Its steps are {listed(steps.map(percent))}, and it gives up after{" "}
      {roughly(plan.gives_up_after_s)}.
      {rounds.length > 1 &&
        ` One after the other, so that it is known which has helped: ${rounds.map(listed).join(", then ")}.`}
      {warnings.map((text) => (
        <div key={text} className="wait">
          {coded(text)}
        </div>
      ))}
    </div>
  )
}
