/** Which draft the editor goes on with, and the address that leads back to it. */

import { useCallback, useEffect, useState } from "react"
import { Problem } from "../../../api"
import type { Listing } from "../../../drafts/courier"
import { type Desk, together } from "../../../drafts/desk"
import type { Copy, Head } from "../../../drafts/shelf"
import { checked } from "../../../parts/opening"
import { href, useRoute } from "../../../route"

/** In the place of a draft's id: none is gone on with. */
export const NEW = "new"
const PATIENCE_MS = 3000 // for the cluster, before the browser's copy is taken
const AGAIN_MS = 2000
const OPENS = ["version", "execution", "example", "draft"]

const textOf = (query: URLSearchParams) => JSON.stringify(OPENS.map((name) => query.get(name)))

/** The query that the editor was opened with; `visit` is another one when it is opened anew. `name` writes a draft into
 * the address, and opens nothing. */
export function useAddress() {
  const { query } = useRoute()
  const [opened, setOpened] = useState({ seen: textOf(query), query, visit: 0 })
  if (opened.seen !== textOf(query)) setOpened({ seen: textOf(query), query, visit: opened.visit + 1 })
  const name = useCallback((draft: string) => {
    const [path, text] = location.hash.slice(2).split("?")
    const [parts, next] = [path.split("/").map(decodeURIComponent), new URLSearchParams(text)]
    if (parts[0] !== "editor" || next.get("draft") === draft) return
    next.set("draft", draft)
    next.delete("example") // it would run at each reload
    history.replaceState(history.state, "", href(parts, next))
    setOpened((before) => ({ ...before, seen: textOf(next) }))
  }, [])
  return { query: opened.query, visit: opened.visit, name }
}

export interface Wanted {
  draft: string | null
  workflow_id: string | undefined
  version: string | null
  /** What it begins as, where that is no registered workflow. */
  origin: string | undefined
}

/** Without an id: the last one of a workflow from any machine, of anything else from this browser. */
function chosen({ shelf }: Desk, listing: Listing | undefined, wanted: Wanted): Head | undefined {
  const { draft, workflow_id = null, version, origin } = wanted
  return (draft || workflow_id ? together(shelf, listing) : shelf.heads()).find(
    (one) =>
      one.workflow_id === workflow_id &&
      (draft
        ? one.id === draft
        : workflow_id
          ? !version || `${one.version}` === version
          : one.origin === origin),
  )
}

async function find(desk: Desk, wanted: Wanted): Promise<Copy | undefined> {
  const { shelf, courier } = desk
  if (wanted.draft === NEW || (!wanted.draft && !wanted.workflow_id && !chosen(desk, undefined, wanted)))
    return
  let listing: Listing | undefined
  if (courier.isOn) {
    const asked = courier.list().then((found) => courier.agree((listing = found)))
    const isOnlyThere = wanted.draft && !shelf.head(wanted.draft)
    const patience = new Promise((resolve) => setTimeout(resolve, PATIENCE_MS))
    await (isOnlyThere ? asked : Promise.race([asked.catch(() => {}), patience]))
  }
  const head = chosen(desk, listing, wanted)
  if (head && !shelf.head(head.id)) await courier.fetch(head.id)
  const copy = head && shelf.copy(head.id)
  try {
    if (copy) checked(JSON.parse(copy.workflow)) // programs may write drafts, too
  } catch (error) {
    const why = `The draft ${head!.id} cannot be drawn: ${(error as Error).message}.`
    throw new Problem(422, "draft_invalid", why, "The page Workflows lists it, and can discard it.")
  }
  return copy
}

/** Nothing while it is looked for; then its `copy`, if there is such a draft. */
export function useFound(desk: Desk, wanted: Wanted): { copy?: Copy; problem?: Problem } | undefined {
  const [found, setFound] = useState<{ copy?: Copy; problem?: Problem }>()
  useEffect(() => {
    let isLeft = false
    const look = async () => {
      const next = await find(desk, wanted).then(
        (copy) => ({ copy }),
        (problem: Problem) => ({ problem }),
      )
      if (isLeft) return
      setFound(next)
      if ("problem" in next && next.problem.isPassing) setTimeout(() => isLeft || void look(), AGAIN_MS)
    }
    void look()
    return () => void (isLeft = true)
  }, [desk, JSON.stringify(wanted)])
  return found
}
