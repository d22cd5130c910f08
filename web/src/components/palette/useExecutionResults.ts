/** Finds executions for the command palette, by business key, by ID or by the idempotency key of a write. */

import { useEffect, useState } from "react"
import type { ExecutionSummary } from "../../api"
import { shortId, words } from "../../format"
import { useQuery } from "../../live"
import { href } from "../../route"
import { usePermission } from "../../session"
import type { Result } from "./search"

const MATCHES_MAX = 5
const TYPING_PAUSE_MS = 150
const ID_SUFFIX = /^(?=.*\d)[0-9a-f]{6,26}$/
const IDEMPOTENCY_KEY = /^([0-9a-f]{26}):/
/** A number is more often a key or a tag than the end of an ID. */
const NUMBER = /^\d{1,25}$/

/** Return the results for the text, and whether the node has responded. */
export function useExecutionResults(typed: string): [Result[], boolean] {
  const mayRead = usePermission("executions:read")
  const text = mayRead ? typed.trim() : ""
  const [settled, setSettled] = useState("")
  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), TYPING_PAUSE_MS)
    return () => clearTimeout(timer)
  }, [text])
  const query = new URLSearchParams({ lookup: text, limit: `${MATCHES_MAX + 1}` })
  const { data, error } = useQuery<{ executions: ExecutionSummary[] }>(
    text && text === settled ? `/v1/executions?${query}` : null,
  )
  if (!data && !error) return [[], !text]
  const executions = data?.executions ?? []
  const found = executions.slice(0, MATCHES_MAX).map(({ id, workflow_id, business_key, status }) => ({
    title: `${workflow_id || "unnamed"} / ${business_key}`,
    about: `Execution ${shortId(id)}, ${words(status)}`,
    target: href(["executions", id]),
  }))
  const id = (IDEMPOTENCY_KEY.exec(text)?.[1] ?? text).toLowerCase()
  if (executions.length > MATCHES_MAX || (!found.length && NUMBER.test(text)))
    found.push({ title: `Search for ${text}`, about: "Executions", target: href(["executions"], { text }) })
  else if (!found.length && ID_SUFFIX.test(id))
    found.push({ title: id, about: "Execution", target: href(["executions", id]) })
  return [found, true]
}
