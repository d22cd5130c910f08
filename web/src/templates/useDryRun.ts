/** What `use` or `update` would do. */

import { useEffect, useState } from "react"
import { post, type Problem } from "../api"
import { usePackages } from "../packages/described"

const PAUSE_MS = 400 // somebody types

/** Asked anew for another `body`, when the cluster's packages change, and by `again`; the last answer stays meanwhile. */
export function useDryRun<T>(path: string, body: object) {
  const [turn, setTurn] = useState(0)
  const { packages, error } = usePackages()
  const pins = packages?.map(({ pin }) => pin).join() ?? (error && "")
  const question = JSON.stringify([path, body, pins, turn])
  const [answer, setAnswer] = useState<{ question?: string; found?: T; problem?: Problem }>({})
  useEffect(() => {
    if (pins === undefined) return
    const stop = new AbortController()
    const ask = () =>
      post<T>(path, { ...body, dry_run: true }, { signal: stop.signal }).then(
        (found) => setAnswer({ question, found }),
        (problem: Problem) => stop.signal.aborted || setAnswer(({ found }) => ({ question, found, problem })),
      )
    const timer = setTimeout(ask, answer.question ? PAUSE_MS : 0)
    return () => {
      clearTimeout(timer)
      stop.abort()
    }
  }, [question])
  const isCurrent = answer.question === question
  return {
    found: answer.found,
    problem: isCurrent ? answer.problem : undefined,
    isCurrent,
    again: () => setTurn((before) => before + 1),
  }
}
