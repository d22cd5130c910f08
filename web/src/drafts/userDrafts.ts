/** React hooks and helpers that give pages access to the drafts of the logged-in user. */

import { useEffect, useReducer } from "react"
import { apiFetch, get, Problem, session } from "../api"
import { fromJson } from "../json"
import { useQuery } from "../live"
import { href } from "../route"
import { usePermission, useSession } from "../session"
import { type DraftApiCall, DraftSync, type DraftListing, OTHER_USER } from "./draftSync"
import { type DraftSummary, LocalDraftStore } from "./localDraftStore"

const REQUEST_TIMEOUT_MS = 60_000 // requests are queued, so a slow one blocks the next
const LIST_GAP_MS = 2000

export interface DraftServices {
  localStore: LocalDraftStore
  sync: DraftSync
}

const ownerOf = ({ tenant, person, subject }: { tenant: string; person?: string; subject: string }) =>
  `${tenant}/${person ?? subject}`

/**
 * Return a function that calls the API only while `owner` is logged in.
 *
 * Another user can log in after a session expires, and the tenant can change before the page reloads. Drafts must
 * not be sent as that user or to that tenant.
 */
export function createDraftApiCall(owner: string): DraftApiCall {
  const caller = () => `${session.tenant} ${session.token}`
  let verifiedCaller = caller()
  return async <T>(method: string, path: string, body?: string) => {
    const now = caller()
    if (now !== verifiedCaller && ownerOf(await get("/v1/whoami")) !== owner)
      throw new Problem(403, OTHER_USER, "a different user is logged in")
    verifiedCaller = now
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    const headers = body ? { "Content-Type": "application/json" } : undefined
    try {
      const text = await (await apiFetch(path, { method, headers, body, signal })).text()
      return (text ? fromJson(text) : null) as T
    } catch (error) {
      throw error instanceof Problem ? error : new Problem(0, "unreachable", "The node is not responding.")
    }
  }
}

const servicesByOwner = new Map<string, DraftServices>()

/** Return the owner's draft services. They outlive navigation, so that pending uploads continue. */
function getDraftServices(owner: string): DraftServices {
  const known = servicesByOwner.get(owner)
  if (known) return known
  const localStore = new LocalDraftStore(owner)
  const services = { localStore, sync: new DraftSync(localStore, createDraftApiCall(owner)) }
  servicesByOwner.set(owner, services)
  localStore.expire(Date.now())
  addEventListener("storage", ({ key, newValue }) => localStore.handleStorageEvent(key, newValue))
  addEventListener("beforeunload", (event) => hasMemoryOnlyDrafts(localStore) && event.preventDefault())
  return services
}

/** Return whether any draft exists only in this tab's memory, and would be lost on a reload. */
export const hasMemoryOnlyDrafts = (localStore: LocalDraftStore) =>
  localStore.heads().some(({ id }) => !localStore.isStored(id) && !localStore.isSent(id))

export function useDraftServices(): DraftServices {
  const services = getDraftServices(ownerOf(useSession().who))
  services.sync.isOn = usePermission("workflows:write")
  return services
}

/** Return the local and remote drafts as one list, most recently changed first. */
export function mergeDraftLists(
  localStore: LocalDraftStore,
  listing: DraftListing | undefined,
): DraftSummary[] {
  const local = localStore.heads()
  const known = new Set([...local.map(({ id }) => id), ...localStore.ended()])
  const all = [...local, ...(listing?.drafts ?? []).filter(({ id }) => !known.has(id))]
  return all.sort((one, other) => Date.parse(other.changed_at) - Date.parse(one.changed_at))
}

/** Return a live list of the user's drafts, and synchronize the local copies with the cluster. */
export function useDrafts({ localStore, sync }: DraftServices): DraftSummary[] {
  const { data } = useQuery<DraftListing>(sync.isOn ? "/v1/drafts" : null, { gap_ms: LIST_GAP_MS })
  const [, redraw] = useReducer((count: number) => count + 1, 0)
  useEffect(
    () =>
      localStore.listen((id, update) => {
        // Hide the deleted draft until the next listing arrives.
        if (data && update?.isEnded) data.drafts = data.drafts.filter((one) => one.id !== id)
        redraw()
      }),
    [localStore, data],
  )
  useEffect(() => void (data && sync.reconcile(data)), [sync, data])
  return mergeDraftLists(localStore, data)
}

export const draftHref = ({ id, workflow_id }: DraftSummary) =>
  href(workflow_id ? ["editor", workflow_id] : ["editor"], { draft: id })

export const draftTitle = ({ workflow_id, name }: DraftSummary) => workflow_id ?? (name || "New workflow")
