/** Checks which of the resources that an import needs exist by now. */

import { get } from "../../../api"
import { allPages } from "../../../components/allPages"
import { useQuery } from "../../../live"
import type { Prerequisite } from "./foreignFormats"

type Listing = Record<string, { id?: string; name: string }[]>

const OPTIONS = { gap_ms: 3000, by: allPages(get, { pagesMax: 10 }) }

/** Return a function that says whether a prerequisite exists. */
export function usePrerequisites(needed: Prerequisite[]) {
  const useList = (path: string, ...kinds: string[]) =>
    useQuery<Listing>(needed.some(({ kind }) => kinds.includes(kind)) ? path : null, OPTIONS).data
  const triggers = useList("/v1/schedules?limit=500", "schedule", "trigger")?.items
  const lists: Partial<Listing> = {
    secret: useList("/v1/secrets", "secret")?.secrets,
    connection: useList("/v1/connections?limit=500", "connection")?.items,
    package: useList("/v1/packages", "package")?.packages,
    workflow: useList("/v1/workflows?limit=500", "workflow")?.workflows,
    schedule: triggers,
    trigger: triggers,
  }
  return ({ kind, name }: Prerequisite) =>
    !!lists[kind]?.some((one) => (kind === "workflow" ? one.id : one.name) === name)
}
