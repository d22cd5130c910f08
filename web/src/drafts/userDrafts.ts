/** The drafts of whoever is logged in, for pages. */

import { useEffect, useReducer } from "react"
import { apiFetch, get, Problem, session } from "../api"
import { fromJson } from "../json"
import { useQuery } from "../live"
import { href } from "../route"
import { usePermission, useSession } from "../session"
import { type DraftApiCall, DraftSync, type DraftListing } from "./draftSync"
import { type DraftSummary, LocalDraftStore } from "./localDraftStore"

const REQUEST_TIMEOUT_MS = 60_000 // the next draft waits for it
const LIST_GAP_MS = 2000

export interface DraftServices {
  shelf: LocalDraftStore
  courier: DraftSync
}

const ownerOf = ({ tenant, person, subject }: { tenant: string; person?: string; subject: string }) =>
  `${tenant}/${person ?? subject}`

/** Somebody else may log in at a page whose login has run out, and another tenant is chosen before the page is loaded
 * anew: nothing is sent in their name, or to that tenant. */
export function createDraftApiCall(owner: string): DraftApiCall {
  const caller = () => `${session.tenant} ${session.token}`
  let verifiedCaller = caller()
  return async <T>(method: string, path: string, body?: string) => {
    const now = caller()
    if (now !== verifiedCaller && ownerOf(await get("/v1/whoami")) !== owner)
      throw new Problem(403, "forbidden", "somebody else is logged in")
    verifiedCaller = now
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    const headers = body ? { "Content-Type": "application/json" } : undefined
    try {
      const text = await (await apiFetch(path, { method, headers, body, signal })).text()
      return (text ? fromJson(text) : null) as T
    } catch (error) {
      throw error instanceof Problem ? error : new Problem(0, "unreachable", "The node does not answer.")
    }
  }
}

const servicesByOwner = new Map<string, DraftServices>()

/** It stays when the page is left for another, and sends on. */
function getDraftServices(owner: string): DraftServices {
  const known = servicesByOwner.get(owner)
  if (known) return known
  const shelf = new LocalDraftStore(owner)
  const services = { shelf, courier: new DraftSync(shelf, createDraftApiCall(owner)) }
  servicesByOwner.set(owner, services)
  shelf.expire(Date.now())
  addEventListener("storage", ({ key, newValue }) => shelf.hear(key, newValue))
  addEventListener("beforeunload", (event) => hasMemoryOnlyDrafts(shelf) && event.preventDefault())
  return services
}

/** Is there a drawing in this tab's memory alone? */
export const hasMemoryOnlyDrafts = (shelf: LocalDraftStore) =>
  shelf.heads().some(({ id }) => !shelf.isStored(id) && !shelf.isSent(id))

export function useDraftServices(): DraftServices {
  const services = getDraftServices(ownerOf(useSession().who))
  services.courier.isOn = usePermission("workflows:write")
  return services
}

/** Those of the browser and of the cluster, the one that was changed last first. */
export function mergeDraftLists(shelf: LocalDraftStore, listing: DraftListing | undefined): DraftSummary[] {
  const local = shelf.heads()
  const known = new Set([...local.map(({ id }) => id), ...shelf.ended()])
  const all = [...local, ...(listing?.drafts ?? []).filter(({ id }) => !known.has(id))]
  return all.sort((one, other) => Date.parse(other.changed_at) - Date.parse(one.changed_at))
}

/** The person's drafts, kept fresh; meanwhile the browser's copies follow the cluster. */
export function useDrafts({ shelf, courier }: DraftServices): DraftSummary[] {
  const { data } = useQuery<DraftListing>(courier.isOn ? "/v1/drafts" : null, { gap_ms: LIST_GAP_MS })
  const [, redraw] = useReducer((count: number) => count + 1, 0)
  useEffect(
    () =>
      shelf.listen((id, update) => {
        if (data && update?.isEnded) data.drafts = data.drafts.filter((one) => one.id !== id) // until the next list
        redraw()
      }),
    [shelf, data],
  )
  useEffect(() => void (data && courier.agree(data)), [courier, data])
  return mergeDraftLists(shelf, data)
}

export const draftHref = ({ id, workflow_id }: DraftSummary) =>
  href(workflow_id ? ["editor", workflow_id] : ["editor"], { draft: id })

export const draftTitle = ({ workflow_id, name }: DraftSummary) => workflow_id ?? (name || "New workflow")
