/** Work of which only so much is under way at once; the rest waits in the order in which it came. */

export function createLimiter(concurrency: number) {
  const waiting: (() => void)[] = []
  let running = 0
  /** What is given up while it waits is never begun. */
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
