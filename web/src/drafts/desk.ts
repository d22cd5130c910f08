/** The drafts of whoever is logged in, for pages. */

import { useEffect, useReducer } from "react"
import { ask, get, Problem, session } from "../api"
import { fromJson } from "../json"
import { useQuery } from "../live"
import { href } from "../route"
import { useMay, useSession } from "../session"
import { type Call, Courier, type Listing } from "./courier"
import { type Head, Shelf } from "./shelf"

const ANSWER_MS = 60_000 // the next draft waits for it
const LIST_GAP_MS = 2000

export interface Desk {
  shelf: Shelf
  courier: Courier
}

const ownerOf = ({ tenant, person, subject }: { tenant: string; person?: string; subject: string }) =>
  `${tenant}/${person ?? subject}`

/** Somebody else may log in at a page whose login has run out, and another tenant is chosen before the page is loaded
 * anew: nothing is sent in their name, or to that tenant. */
export function callFor(owner: string): Call {
  const caller = () => `${session.tenant} ${session.token}`
  let proved = caller()
  return async <T>(method: string, path: string, body?: string) => {
    const now = caller()
    if (now !== proved && ownerOf(await get("/v1/whoami")) !== owner)
      throw new Problem(403, "forbidden", "somebody else is logged in")
    proved = now
    const signal = AbortSignal.timeout(ANSWER_MS)
    const headers = body ? { "Content-Type": "application/json" } : undefined
    try {
      const text = await (await ask(path, { method, headers, body, signal })).text()
      return (text ? fromJson(text) : null) as T
    } catch (error) {
      throw error instanceof Problem ? error : new Problem(0, "unreachable", "The node does not answer.")
    }
  }
}

const desks = new Map<string, Desk>()

/** It stays when the page is left for another, and sends on. */
function deskOf(owner: string): Desk {
  const known = desks.get(owner)
  if (known) return known
  const shelf = new Shelf(owner)
  const desk = { shelf, courier: new Courier(shelf, callFor(owner)) }
  desks.set(owner, desk)
  shelf.expire(Date.now())
  addEventListener("storage", ({ key, newValue }) => shelf.hear(key, newValue))
  addEventListener("beforeunload", (event) => isAnyAtRisk(shelf) && event.preventDefault())
  return desk
}

/** Is there a drawing in this tab's memory alone? */
export const isAnyAtRisk = (shelf: Shelf) =>
  shelf.heads().some(({ id }) => !shelf.isStored(id) && !shelf.isSent(id))

export function useDesk(): Desk {
  const desk = deskOf(ownerOf(useSession().who))
  desk.courier.isOn = useMay("workflows:write")
  return desk
}

/** Those of the browser and of the cluster, the one that was changed last first. */
export function together(shelf: Shelf, listing: Listing | undefined): Head[] {
  const here = shelf.heads()
  const known = new Set([...here.map(({ id }) => id), ...shelf.ended()])
  const all = [...here, ...(listing?.drafts ?? []).filter(({ id }) => !known.has(id))]
  return all.sort((one, other) => Date.parse(other.changed_at) - Date.parse(one.changed_at))
}

/** The person's drafts, kept fresh; meanwhile the browser's copies follow the cluster. */
export function useDrafts({ shelf, courier }: Desk): Head[] {
  const { data } = useQuery<Listing>(courier.isOn ? "/v1/drafts" : null, { gap_ms: LIST_GAP_MS })
  const [, redraw] = useReducer((count: number) => count + 1, 0)
  useEffect(
    () =>
      shelf.listen((id, news) => {
        if (data && news?.isEnded) data.drafts = data.drafts.filter((one) => one.id !== id) // until the next list
        redraw()
      }),
    [shelf, data],
  )
  useEffect(() => void (data && courier.agree(data)), [courier, data])
  return together(shelf, data)
}

export const hrefOf = ({ id, workflow_id }: Head) =>
  href(workflow_id ? ["editor", workflow_id] : ["editor"], { draft: id })

export const titleOf = ({ workflow_id, name }: Head) => workflow_id ?? (name || "New workflow")
