/** Asks the node which inputs a request to a webhook would give to a draft. */

import { useEffect, useMemo, useState } from "react"
import { type Definition, type Json, post, type Problem } from "../../api"
import type { Trigger } from "../useWorkflowTriggers"
import type { HttpRequest } from "./types"

const RETRY_MS = 2000

type Inputs = Record<string, Json>

/** Return the inputs of a live delivery. Throws the `Problem` with which the webhook would reject it. */
export async function fetchRequestInputs(request: HttpRequest, draft: Definition, webhook?: Trigger) {
  const body = { request, workflow: { ...draft, _samples: undefined }, webhook: webhook?.name }
  return (await post<{ inputs: Inputs }>("/v1/webhook-tests:inputs", body)).inputs
}

/** Return the inputs for a request, and compute them again when the webhook or the declared inputs change. */
export function useRequestInputs(request: HttpRequest | undefined, draft: Definition, webhook?: Trigger) {
  const [found, setFound] = useState<{ of: string; inputs?: Inputs; problem?: Problem }>()
  const requestText = useMemo(() => JSON.stringify(request), [request])
  // The node accepts a body that fills no declared input only if a step reads the request.
  const readsRequest = useMemo(
    () => !!request && /\brequest\b/.test(JSON.stringify(draft.nodes ?? [])),
    [request, draft.nodes],
  )
  const settings = [draft.language, draft.inputs, draft.types, readsRequest, webhook?.name, webhook?.revision]
  useEffect(() => {
    if (!request) return
    let isCurrent = true
    let timer: ReturnType<typeof setTimeout>
    const load = () =>
      fetchRequestInputs(request, draft, webhook).then(
        (inputs) => isCurrent && setFound({ of: requestText, inputs }),
        (problem: Problem) => {
          if (!isCurrent) return
          setFound({ of: requestText, problem })
          if (problem.isPassing) timer = setTimeout(load, RETRY_MS)
        },
      )
    void load()
    return () => {
      isCurrent = false
      clearTimeout(timer)
    }
  }, [requestText, JSON.stringify(settings)])
  const { inputs, problem } = (request && found?.of === requestText && found) || {}
  return { inputs, problem }
}
