/** Fetches the step types and their schemas for the package versions that a workflow pins. */

import { useEffect, useState } from "react"
import type { Definition, Json } from "../../../api"
import { useQuery } from "../../../live"
import type { FunctionDoc } from "../fields/completion"
import { isObject } from "../fields/paths"
import type { Schema } from "../fields/SchemaForm"
import type { StepType } from "./catalogue"

/** Return the pinned version of each package. Files from other tools may have any value under this key. */
export const packageVersionsOf = ({ packages }: Definition) =>
  (isObject(packages as Json) ? packages : {}) as Record<string, Json>

/** Return the previous response until a new one arrives, so that forms do not disappear in the meantime. */
function useLatest<T>(path: string): T | undefined {
  const { data, reload } = useQuery<T>(path, { live: false })
  const [latest, setLatest] = useState(data)
  if (data && data !== latest) setLatest(data)
  useEffect(() => {
    addEventListener("focus", reload) // a package may have been added in another window
    return () => removeEventListener("focus", reload)
  }, [reload])
  return latest
}

export function useCatalogue(definition: Definition) {
  const pins = Object.entries(packageVersionsOf(definition)).map(([name, version]) => `${name}==${version}`)
  const packages = pins.filter((pin) => /^[\w.-]+==[\w.!+]+$/.test(pin)).join()
  const query = packages && `?${new URLSearchParams({ packages })}`
  return {
    known: useLatest<{ step_types: StepType[]; functions: FunctionDoc[] }>(`/v1/step-types${query}`),
    schema: useLatest<{ $defs: Record<string, Schema> }>(`/v1/schema/workflow.json${query}`),
  }
}
