/** The kinds of trigger, and a hook that lists the triggers of one workflow. */

import { CalendarClock, Inbox, type LucideIcon, Webhook, Zap } from "lucide-react"
import { useMemo } from "react"
import { get } from "../api"
import { allPages } from "../components/allPages"
import { useQuery } from "../live"
import { triggerTypeOf } from "../pages/triggers/message-triggers/types"
import type { Schedule, When } from "../pages/triggers/schedules/types"
import { usePermission } from "../session"

export type TriggerKind = "webhook" | "schedule" | "event" | "message"

export interface Trigger {
  name: string
  kind: TriggerKind
  summary: string
  paused: boolean
  revision: number
}

export const TRIGGER_KINDS: Record<TriggerKind, { label: string; icon: LucideIcon }> = {
  webhook: { label: "Webhook", icon: Webhook },
  schedule: { label: "Schedule", icon: CalendarClock },
  event: { label: "Event trigger", icon: Zap },
  message: { label: "Message trigger", icon: Inbox },
}

export const triggerKindOf = (when: When): TriggerKind =>
  "hook" in when ? "webhook" : "event" in when ? "event" : triggerTypeOf(when) ? "message" : "schedule"

const getAll = allPages(get)

/** Return the workflow's triggers, kept up to date. The list is empty for users who may not read triggers. */
export function useWorkflowTriggers(workflowId: string | null): Trigger[] {
  const mayRead = usePermission("executions:read")
  const { data } = useQuery<{ items: Schedule[] }>(
    workflowId && mayRead ? `/v1/schedules?limit=500&workflow=${encodeURIComponent(workflowId)}` : null,
    { gap_ms: 1000, by: getAll },
  )
  // Serialized, so that the array changes only if a trigger does, and not with every execution.
  const text = JSON.stringify(
    (data?.items ?? [])
      .filter(({ definition }) => definition.workflow === workflowId)
      .map(({ name, definition, in_words, paused, revision }): Trigger => ({
        name,
        kind: triggerKindOf(definition.when),
        summary: "hook" in definition.when ? "on each request" : in_words,
        paused: !!paused,
        revision,
      })),
  )
  return useMemo(() => JSON.parse(text) as Trigger[], [text])
}
