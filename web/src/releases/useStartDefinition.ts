/** What a start by a name has to fit. */

import { useCallback } from "react"
import { apiPath, type Definition, get, type Workflow } from "../api"
import { useQuery } from "../live"
import { type Labels, runningRelease, versionUrl } from "./labels"

/** The definition that `pin` names. During a release it has the inputs of both versions: either may get the start, and
 * one that the new version refuses counts against it. */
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
