/** Questions that come faster than their answers: one is under way, and of those that came meanwhile only the last
 * is asked. None is broken off, since the node would compute it all the same, and computes only two at once. */

import { useEffect, useState } from "react"
import { Problem } from "../../../api"

const TRIES_MAX = 12
const PAUSE_MS = 250 // doubled with each try
const PAUSE_MS_MAX = 2000

export type RequestFn<T> = (signal: AbortSignal) => Promise<T>

export interface RequestOutcome<T> {
  question: RequestFn<T>
  answer?: T
  problem?: Problem
  /** The node was busy or away: it is asked again. */
  isPassing?: boolean
}

export class LatestRequestRunner<T> {
  private wanted: RequestFn<T> | undefined
  private isBusy = false
  private readonly stop = new AbortController()

  constructor(private readonly onOutcome: (outcome: RequestOutcome<T>) => void) {}

  want(question: RequestFn<T> | undefined) {
    this.wanted = question
    if (!this.isBusy) void this.work()
  }

  close() {
    this.wanted = undefined
    this.stop.abort()
  }

  private async work() {
    this.isBusy = true
    let last: RequestFn<T> | undefined
    for (let tries = 0; this.wanted; tries++) {
      const question = this.wanted
      if (question !== last) tries = 0
      last = question
      const outcome = await this.ask(question, tries + 1 < TRIES_MAX)
      if (this.stop.signal.aborted) break
      this.onOutcome(outcome)
      if (outcome.isPassing)
        await new Promise((go) => setTimeout(go, Math.min(PAUSE_MS * 2 ** tries, PAUSE_MS_MAX)))
      else if (this.wanted === question) this.wanted = undefined
    }
    this.isBusy = false
  }

  private async ask(question: RequestFn<T>, mayRepeat: boolean): Promise<RequestOutcome<T>> {
    try {
      return { question, answer: await question(this.stop.signal) }
    } catch (error) {
      const problem = error instanceof Problem ? error : new Problem(400, "page", (error as Error).message)
      // Not after a 503: a computation that took too long would take as long again.
      return { question, problem, isPassing: mayRepeat && [0, 429].includes(problem.status) }
    }
  }
}

/** The last outcome, which may be that of an earlier question, and the last one that had an answer. */
export function useLatestRequest<T>(question: RequestFn<T> | undefined) {
  const [found, setFound] = useState<{ outcome?: RequestOutcome<T>; answered?: RequestOutcome<T> }>({})
  const [latest, setLatest] = useState<LatestRequestRunner<T>>()
  useEffect(() => {
    const made = new LatestRequestRunner<T>((outcome) =>
      setFound(({ answered }) => ({ outcome, answered: outcome.problem ? answered : outcome })),
    )
    setLatest(made)
    return () => made.close()
  }, [])
  useEffect(() => latest?.want(question), [latest, question])
  return found
}
