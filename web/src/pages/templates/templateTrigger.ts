/** Helpers for the trigger that a template suggests. */

import { useQuery } from "../../live"
import type { MissingDependency, Schedule } from "../../templates/types"

export type TriggerKind = "webhook" | "schedule" | "trigger"

export function triggerKindOf({ when }: Schedule): TriggerKind {
  if (when.hook) return "webhook"
  return ["cron", "every", "at"].some((key) => key in when) ? "schedule" : "trigger"
}

/** Return the secrets that verify a signed webhook named `name`. The default name matches the server's. */
export const signingSecretsOf = ({ when }: Schedule, name: string): string[] =>
  when.signed ? [when.secret ?? `hook_${name}`.replace(/\W/g, "_")].flat().map(String) : []

/** Return the signing secrets that must be created before the trigger can be. */
export function useMissingSigningSecrets(trigger: Schedule | null, name: string): MissingDependency[] {
  const needed = trigger ? signingSecretsOf(trigger, name) : []
  const { data } = useQuery<{ secrets: { name: string }[] }>(needed.length ? "/v1/secrets" : null)
  return needed
    .filter((secret) => data?.secrets.every((one) => one.name !== secret))
    .map((name) => ({
      kind: "secret",
      name,
      type: "",
      why: `the webhook's signing secret ${name} does not exist`,
    }))
}
