/** Limits how many async jobs run at once. The others wait in FIFO order. */

export function createLimiter(concurrency: number) {
  const waiting: (() => void)[] = []
  let running = 0
  /** A job that is aborted while it waits never starts. */
  return async <T>(work: () => Promise<T>, signal: AbortSignal): Promise<T> => {
    if (running < concurrency) running++
    else await new Promise<void>((resolve) => waiting.push(resolve))
    try {
      signal.throwIfAborted()
      return await work()
    } finally {
      const next = waiting.shift()
      if (next) next()
      else running--
    }
  }
}
