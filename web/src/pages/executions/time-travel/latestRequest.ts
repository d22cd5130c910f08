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
  request: RequestFn<T>
  response?: T
  problem?: Problem
  /** Whether the request will be retried because the node was busy or unreachable. */
  isPassing?: boolean
}

export class LatestRequestRunner<T> {
  private pending: RequestFn<T> | undefined
  private isBusy = false
  private readonly stop = new AbortController()

  constructor(private readonly onOutcome: (outcome: RequestOutcome<T>) => void) {}

  want(request: RequestFn<T> | undefined) {
    this.pending = request
    if (!this.isBusy) void this.work()
  }

  close() {
    this.pending = undefined
    this.stop.abort()
  }

  private async work() {
    this.isBusy = true
    let last: RequestFn<T> | undefined
    for (let tries = 0; this.pending; tries++) {
      const request = this.pending
      if (request !== last) tries = 0
      last = request
      const outcome = await this.send(request, tries + 1 < TRIES_MAX)
      if (this.stop.signal.aborted) break
      this.onOutcome(outcome)
      if (outcome.isPassing)
        await new Promise((go) => setTimeout(go, Math.min(PAUSE_MS * 2 ** tries, PAUSE_MS_MAX)))
      else if (this.pending === request) this.pending = undefined
    }
    this.isBusy = false
  }

  private async send(request: RequestFn<T>, mayRepeat: boolean): Promise<RequestOutcome<T>> {
    try {
      return { request, response: await request(this.stop.signal) }
    } catch (error) {
      const problem = error instanceof Problem ? error : new Problem(400, "page", (error as Error).message)
      // A 503 is not retried, because a computation that timed out would time out again.
      return { request, problem, isPassing: mayRepeat && [0, 429].includes(problem.status) }
    }
  }
}

/** Return the latest outcome, which may belong to an earlier request, and the latest successful outcome. */
export function useLatestRequest<T>(request: RequestFn<T> | undefined) {
  const [found, setFound] = useState<{ outcome?: RequestOutcome<T>; lastSuccess?: RequestOutcome<T> }>({})
  const [latest, setLatest] = useState<LatestRequestRunner<T>>()
  useEffect(() => {
    const made = new LatestRequestRunner<T>((outcome) =>
      setFound(({ lastSuccess }) => ({ outcome, lastSuccess: outcome.problem ? lastSuccess : outcome })),
    )
    setLatest(made)
    return () => made.close()
  }, [])
  useEffect(() => latest?.want(request), [latest, request])
  return found
}
