/** Fetches the definition whose inputs a start request must satisfy. */

import { useCallback } from "react"
import { apiPath, type Definition, get, type Workflow } from "../api"
import { useQuery } from "../live"
import { type Labels, runningRelease, versionUrl } from "./labels"

/**
 * Fetch the definition that `pin` refers to.
 *
 * During a release, it has the inputs of both versions. Either one may receive the start, and a start that the new
 * version rejects counts against it.
 */
export function useStartDefinition(id: string, pin: number | string | null | undefined) {
  const by = useCallback(
    async <T>(path: string, signal?: AbortSignal) => {
      const { workflow, releasing_version } = await get<Workflow>(path, signal)
      const canaryVersion =
        typeof pin === "string"
          ? runningRelease(await get<Labels>(apiPath("workflows", id, "labels"), signal), pin)?.new.version
          : !pin && releasing_version
      if (!canaryVersion) return workflow as T
      const next = (await get<Workflow>(versionUrl(id, canaryVersion), signal)).workflow
      return { ...workflow, inputs: { ...workflow?.inputs, ...next?.inputs } } as T
    },
    [id, pin],
  )
  return useQuery<Definition>(id ? versionUrl(id, pin) : null, { live: false, by })
}
