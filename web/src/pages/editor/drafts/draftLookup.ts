/** Finds the draft that the editor resumes, and records it in the URL. */

import { useCallback, useEffect, useState } from "react"
import { Problem } from "../../../api"
import type { DraftListing } from "../../../drafts/draftSync"
import { type DraftServices, mergeDraftLists } from "../../../drafts/userDrafts"
import type { LocalDraft, DraftSummary } from "../../../drafts/localDraftStore"
import { normalizeDefinition } from "../../../components/workflowFiles"
import { href, useRoute } from "../../../route"

/** The value of the `draft` parameter that starts a new draft instead of resuming one. */
export const NEW_DRAFT = "new"
const CLUSTER_WAIT_MS = 3000 // after this time, the local copy is used
const RETRY_MS = 2000
const SOURCE_PARAMS = ["version", "execution", "example", "draft"]

const sourceKey = (query: URLSearchParams) => JSON.stringify(SOURCE_PARAMS.map((name) => query.get(name)))

/**
 * Return the query parameters that the editor was opened with.
 *
 * `visit` increases whenever the editor is reopened. `name` writes a draft ID into the URL without reopening it.
 */
export function useEditorUrl() {
  const { query } = useRoute()
  const [opened, setOpened] = useState({ seen: sourceKey(query), query, visit: 0 })
  if (opened.seen !== sourceKey(query)) setOpened({ seen: sourceKey(query), query, visit: opened.visit + 1 })
  const name = useCallback((draft: string) => {
    const [path, text] = location.hash.slice(2).split("?")
    const [parts, next] = [path.split("/").map(decodeURIComponent), new URLSearchParams(text)]
    if (parts[0] !== "editor" || next.get("draft") === draft) return
    next.set("draft", draft)
    next.delete("example") // otherwise the example would run on every reload
    history.replaceState(history.state, "", href(parts, next))
    setOpened((before) => ({ ...before, seen: sourceKey(next) }))
  }, [])
  return { query: opened.query, visit: opened.visit, name }
}

export interface DraftCriteria {
  draft: string | null
  workflow_id: string | undefined
  version: string | null
  /** The source of a draft that is not based on a registered workflow. */
  origin: string | undefined
}

/**
 * Select the draft with the given ID, or else the latest matching one.
 *
 * Without an ID, drafts from other machines are considered only for a registered workflow.
 */
function selectDraft(
  { localStore }: DraftServices,
  listing: DraftListing | undefined,
  criteria: DraftCriteria,
): DraftSummary | undefined {
  const { draft, workflow_id = null, version, origin } = criteria
  return (draft || workflow_id ? mergeDraftLists(localStore, listing) : localStore.heads()).find(
    (one) =>
      one.workflow_id === workflow_id &&
      (draft
        ? one.id === draft
        : workflow_id
          ? !version || `${one.version}` === version
          : one.origin === origin),
  )
}

async function loadDraft(services: DraftServices, criteria: DraftCriteria): Promise<LocalDraft | undefined> {
  const { localStore, sync } = services
  if (
    criteria.draft === NEW_DRAFT ||
    (!criteria.draft && !criteria.workflow_id && !selectDraft(services, undefined, criteria))
  )
    return
  let listing: DraftListing | undefined
  if (sync.isOn) {
    const reconciled = sync.list().then((found) => sync.reconcile((listing = found)))
    const isRemoteOnly = criteria.draft && !localStore.head(criteria.draft)
    const timeout = new Promise((resolve) => setTimeout(resolve, CLUSTER_WAIT_MS))
    await (isRemoteOnly ? reconciled : Promise.race([reconciled.catch(() => {}), timeout]))
  }
  const head = selectDraft(services, listing, criteria)
  if (head && !localStore.head(head.id)) await sync.fetch(head.id)
  const copy = head && localStore.copy(head.id)
  try {
    if (copy) normalizeDefinition(JSON.parse(copy.workflow)) // API clients can store invalid drafts
  } catch (error) {
    const message = `The draft ${head!.id} cannot be opened: ${(error as Error).message}.`
    throw new Problem(422, "draft_invalid", message, "You can discard it on the Workflows page.")
  }
  return copy
}

/** Load the draft to resume. Return undefined while loading, and then an object with `copy` if a draft exists. */
export function useDraftLookup(
  services: DraftServices,
  criteria: DraftCriteria,
): { copy?: LocalDraft; problem?: Problem } | undefined {
  const [found, setFound] = useState<{ copy?: LocalDraft; problem?: Problem }>()
  useEffect(() => {
    let isCancelled = false
    const load = async () => {
      const next = await loadDraft(services, criteria).then(
        (copy) => ({ copy }),
        (problem: Problem) => ({ problem }),
      )
      if (isCancelled) return
      setFound(next)
      if ("problem" in next && next.problem.isPassing) setTimeout(() => isCancelled || void load(), RETRY_MS)
    }
    void load()
    return () => void (isCancelled = true)
  }, [services, JSON.stringify(criteria)])
  return found
}
