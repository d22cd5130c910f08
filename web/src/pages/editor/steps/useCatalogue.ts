/** Fetches the step types and their schemas for the package versions that a workflow pins. */

import { useEffect, useRef, useState } from "react"
import type { Definition, Json } from "../../../api"
import { useQuery } from "../../../live"
import { usePackages } from "../../../packages/api"
import type { FunctionDoc } from "../fields/completion"
import { isObject } from "../fields/paths"
import type { Schema } from "../fields/SchemaForm"
import type { StepType } from "./catalogue"

/** Return the pinned version of each package. Files from other tools may have any value under this key. */
export const packageVersionsOf = ({ packages }: Definition) =>
  (isObject(packages as Json) ? packages : {}) as Record<string, Json>

/**
 * Fetch `path`, and fetch it again whenever the `installed` packages change.
 *
 * The previous response is returned until a new one arrives, so that forms do not disappear in the meantime.
 */
function useLatest<T>(path: string, installed: string | undefined): T | undefined {
  const { data, reload } = useQuery<T>(path, { live: false })
  const [latest, setLatest] = useState(data)
  if (data && data !== latest) setLatest(data)
  const previous = useRef(installed)
  useEffect(() => {
    if (previous.current !== undefined && previous.current !== installed) reload()
    previous.current = installed
  }, [installed, reload])
  return latest
}

export function useCatalogue(definition: Definition) {
  const pins = Object.entries(packageVersionsOf(definition)).map(([name, version]) => `${name}==${version}`)
  const packages = pins.filter((pin) => /^[\w.-]+==[\w.!+]+$/.test(pin)).join()
  const query = packages && `?${new URLSearchParams({ packages })}`
  const installed = usePackages({ gap_ms: 1000 })
    .packages?.map(({ pin }) => pin)
    .join()
  return {
    known: useLatest<{ step_types: StepType[]; functions: FunctionDoc[] }>(
      `/v1/step-types${query}`,
      installed,
    ),
    schema: useLatest<{ $defs: Record<string, Schema> }>(`/v1/schema/workflow.json${query}`, installed),
  }
}
