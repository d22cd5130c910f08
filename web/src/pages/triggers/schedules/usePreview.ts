/** Fetches the scheduled times of a draft, shortly after the user stops typing. */

import { useEffect, useState } from "react"
import { type Json, post, type Problem } from "../../../api"
import { type ScheduleDefinition, type ScheduledTime, zoneOf } from "./types"

const DEBOUNCE_MS = 350
const RETRY_MS = 2000
/** Enough times to reveal an upcoming DST change for a daily schedule. */
const PREVIEW_COUNT = 100

export interface Preview {
  times: ScheduledTime[]
  words: string
  zone: string
  problem?: Problem
  /** The serialized input of this preview. An outdated preview stays visible until the next one arrives. */
  of: string
}

function buildRequest({ when, calendar, on_closed }: ScheduleDefinition): Record<string, Json> | undefined {
  if (!("cron" in when || "every" in when || "at" in when)) return undefined
  return {
    when,
    count: PREVIEW_COUNT,
    ...(calendar ? { calendar, ...(on_closed ? { on_closed } : {}) } : {}),
  }
}

export function usePreview(definition: ScheduleDefinition): { preview: Preview | undefined; isOld: boolean } {
  const { when, calendar, on_closed } = definition
  const text = JSON.stringify({ when, calendar, on_closed })
  const [preview, setPreview] = useState<Preview>()
  const [tries, setTries] = useState(0)
  useEffect(() => {
    let isCurrent = true
    let timer = setTimeout(async () => {
      const request = buildRequest(JSON.parse(text))
      let found: Preview = { times: [], words: "", zone: zoneOf({ definition }), of: text }
      try {
        if (request) {
          const response = await post<{ items: ScheduledTime[]; in_words?: string }>(
            "/v1/schedules:preview",
            request,
          )
          found = { ...found, times: response.items, words: response.in_words ?? "" }
        }
      } catch (error) {
        const problem = error as Problem
        found = { ...found, problem }
        if (problem.isPassing && isCurrent) timer = setTimeout(() => setTries(tries + 1), RETRY_MS)
      }
      if (isCurrent) setPreview(found)
    }, DEBOUNCE_MS)
    return () => {
      isCurrent = false
      clearTimeout(timer)
    }
  }, [text, tries])
  return { preview, isOld: preview?.of !== text }
}
