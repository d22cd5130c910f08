/** Shows the local variables of a workflow function at an event, which the node gets by replaying it. */

import { useMemo } from "react"
import { apiPath, type Json } from "../../../api"
import { ProblemNote } from "../../../components/basics"
import { JsonView } from "../../../components/JsonView"
import { Masked } from "../../../masks/Masked"
import { useReader } from "../../../masks/RevealScope"
import { useLatestRequest } from "../time-travel/latestRequest"

interface FunctionStack {
  at: number
  tasks: { frames: { file: string; line: number; function: string; locals: Json }[] }[]
  problem: string | null
}

export function Variables({ execution, at }: { execution: string; at: number }) {
  const reader = useReader()
  const request = useMemo(
    () => async (signal: AbortSignal) => ({
      reader,
      ...(await reader.get<FunctionStack>(apiPath("executions", execution, "at", `${at}`, "stack"), signal)),
    }),
    [execution, at, reader],
  )
  const { outcome } = useLatestRequest(request)
  if (outcome?.problem && !outcome.isPassing) return <ProblemNote problem={outcome.problem} />
  // Revealed values must not outlive the reader that fetched them.
  const stack = outcome?.response?.reader === reader ? outcome.response : undefined
  if (!stack) return <p className="hint">Loading…</p>
  if (!stack.tasks.length)
    return (
      <p className="hint">
        <Masked text={stack.problem ?? `The function is not running at event ${stack.at}.`} />
      </p>
    )
  return (
    <div className="columns" aria-busy={outcome?.request !== request}>
      {stack.tasks.flatMap(({ frames }, task) =>
        frames.map((frame, depth) => {
          const name = `${frame.function}${task ? ` in task ${task + 1}` : ""}, ${frame.file}:${frame.line}`
          return (
            <section key={`${task} ${depth}`}>
              <h3 aria-level={2}>
                {name}, at event {stack.at}
              </h3>
              <JsonView value={frame.locals} name={`variables of ${name}`} open={1} />
            </section>
          )
        }),
      )}
    </div>
  )
}
