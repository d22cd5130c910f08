/** What a start by a name has to fit. */

import { useCallback } from "react"
import { at, type Definition, get, type Workflow } from "../api"
import { useQuery } from "../live"
import { type Labels, underWay, versionAt } from "./labels"

/** The definition that `pin` names. During a release it has the inputs of both versions: either may get the start, and
 * one that the new version refuses counts against it. */
export function useStarted(id: string, pin: number | string | null | undefined) {
  const by = useCallback(
    async <T>(path: string, signal?: AbortSignal) => {
      const { workflow, releasing_version } = await get<Workflow>(path, signal)
      const coming =
        typeof pin === "string"
          ? underWay(await get<Labels>(at("workflows", id, "labels"), signal), pin)?.new.version
          : !pin && releasing_version
      if (!coming) return workflow as T
      const next = (await get<Workflow>(versionAt(id, coming), signal)).workflow
      return { ...workflow, inputs: { ...workflow?.inputs, ...next?.inputs } } as T
    },
    [id, pin],
  )
  return useQuery<Definition>(id ? versionAt(id, pin) : null, { live: false, by })
}
