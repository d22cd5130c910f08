/**
 * Coalesces rapid requests: one is in flight at a time, and of those made meanwhile only the latest is sent.
 *
 * A superseded request is not aborted, because the node would still compute it and computes only two at a time.
 */

import { useEffect, useState } from "react"
import { Problem } from "../../../api"

const TRIES_MAX = 12
const PAUSE_MS = 250 // Doubled after each try.
const PAUSE_MS_MAX = 2000

export type RequestFn<T> = (signal: AbortSignal) => Promise<T>

export interface RequestOutcome<T> {
  question: RequestFn<T>
  answer?: T
  problem?: Problem
  /** Whether the request will be retried because the node was busy or unreachable. */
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
      // A 503 is not retried, because a computation that timed out would time out again.
      return { question, problem, isPassing: mayRepeat && [0, 429].includes(problem.status) }
    }
  }
}

/** Return the latest outcome, which may belong to an earlier request, and the latest successful outcome. */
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
