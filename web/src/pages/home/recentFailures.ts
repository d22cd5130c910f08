/** Fetches the latest failed executions, without the test runs of the editor and of templates. */

import { type ExecutionSummary, get } from "../../api"
import { ITEMS_MAX } from "./AttentionCard"

export const FAILURES_PATH = "/v1/executions?status=failed&since=24h&limit=100"
const PAGES_MAX = 10

export interface Failures {
  executions: ExecutionSummary[]
  /** Not null if older failures were not searched. */
  cursor: string | null
}

/** A user's own tag can be named `trial` too, but a test of one step is never an execution of a saved version. */
export const isTestRun = ({ workflow_id, tags }: Pick<ExecutionSummary, "workflow_id" | "tags">) =>
  tags.from === "editor" ||
  tags.trial === "*" ||
  ("trial" in tags && (!workflow_id || workflow_id.endsWith(" (draft)")))

/** Follow the cursor until there are more failures than a card shows. */
export async function getFailures<T = Failures>(path: string, signal?: AbortSignal) {
  const found: Failures = { executions: [], cursor: "" }
  for (
    let pages = 0;
    pages < PAGES_MAX && found.cursor !== null && found.executions.length <= ITEMS_MAX;
    pages++
  ) {
    const page = await get<Failures>(found.cursor ? `${path}&cursor=${found.cursor}` : path, signal)
    found.executions.push(...page.executions.filter((execution) => !isTestRun(execution)))
    found.cursor = page.cursor ?? null
  }
  return found as T
}
