/**
 * Synchronizes the browser's local drafts with the cluster.
 *
 * Local changes are uploaded after a pause, and newer revisions are downloaded. A draft that was changed in both
 * places is split into two drafts.
 */

import { apiPath, type Json, Problem } from "../api"
import { bytes } from "../format"
import { type LocalDraft, trimHistory, type DraftSummary, type LocalDraftStore } from "./localDraftStore"

export const DRAFT_BYTES_MAX = 1024 * 1024
const HISTORY_OVERHEAD_BYTES = 1000 // the JSON around the history entries
const REVISIONS_MAX = 20
const DEBOUNCE_MS = 2000 // after the last change
const DEBOUNCE_MAX_MS = 10_000 // the longest debounce during continuous editing
const BYTES_PER_MS = 30 // throttles large drafts, because every voter writes them to its log
const UNREACHABLE_RETRY_MS = 3000
const REJECTED_RETRY_MS = 30_000 // doubles each time, because every rejection adds an audit log entry
const REJECTED_RETRY_MAX_MS = 1_800_000

export interface RemoteDraftSummary extends DraftSummary {
  by: string
  mine: boolean
}

export interface DraftListing {
  drafts: RemoteDraftSummary[]
  discarded: string[]
}

interface RemoteDraft extends RemoteDraftSummary {
  workflow: Json
  history: { past?: Json; future?: Json; origin?: Json; hash?: Json } | null
}

/** Sends an API request whose `body` is JSON text. Throws a `Problem` on failure. */
export type DraftApiCall = <T>(method: "GET" | "PUT" | "DELETE", path: string, body?: string) => Promise<T>

interface UploadState {
  timer?: ReturnType<typeof setTimeout>
  /** The time of the oldest change that has not been uploaded. */
  since?: number
  notBefore: number
  refusals: number
  trouble?: string
}

const sizeOf = (text: string) => new TextEncoder().encode(text).length
const serializePatches = (steps: Json | undefined) =>
  Array.isArray(steps) ? steps.map((one) => JSON.stringify(one)) : []

function buildUploadBody(copy: LocalDraft, replaces: string[]): string {
  const { workflow_id, version, revision, origin, hash } = copy.head
  const { past, future } = trimHistory(copy, DRAFT_BYTES_MAX - HISTORY_OVERHEAD_BYTES, sizeOf)
  const historyPrefix = JSON.stringify({ origin: origin ?? null, hash }).slice(0, -1)
  const history = `${historyPrefix},"past":[${past}],"future":[${future}]}`
  const fits = sizeOf(copy.workflow) + HISTORY_OVERHEAD_BYTES <= DRAFT_BYTES_MAX
  const head = JSON.stringify({ workflow_id, version, revision, replaces }).slice(0, -1)
  return `${head},"workflow":${copy.workflow},"history":${fits ? history : null}}`
}

export class DraftSync {
  /** Whether uploads are enabled. A user who may not write workflows has only local drafts. */
  isOn = false
  private readonly turns = new Map<string, UploadState>()
  private queue: Promise<unknown> = Promise.resolve()

  constructor(
    private readonly shelf: LocalDraftStore,
    private readonly call: DraftApiCall,
  ) {}

  /** Return the reason why the draft could not be uploaded, if any. */
  trouble = (id: string) => this.turns.get(id)?.trouble

  /** Schedule the upload of a changed draft. `size` is its approximate size in bytes. */
  changed(id: string, size: number) {
    const [upload, now] = [this.turnOf(id), Date.now()]
    upload.since ??= now
    if (size > DRAFT_BYTES_MAX)
      this.hurry(id) // reports the size error immediately
    else this.plan(id, Math.min(DEBOUNCE_MS, upload.since + DEBOUNCE_MAX_MS - now))
  }

  /** Upload without the usual delay, because the user has left and may continue on another machine. */
  hurry(id: string) {
    const upload = this.turnOf(id)
    if (!upload.refusals) upload.notBefore = 0
    this.plan(id, 0)
  }

  /** Delete a draft that was saved or discarded. `revision` is a remote revision that the user has seen. */
  end(id: string, revision?: string): Promise<void> {
    const { replaces } = this.shelf.sent(id)
    this.shelf.end(id, [...new Set([...replaces, ...(revision ? [revision] : [])])].slice(-REVISIONS_MAX))
    return this.inTurn(async () => {
      await this.tellEnd(id)
      for (const [other, upload] of this.turns) {
        if (!upload.refusals) continue
        upload.notBefore = 0 // the deletion has freed quota
        this.plan(other, 0)
      }
    })
  }

  /** Reconcile the local drafts with the cluster's listing, which may be a few seconds old. */
  agree({ drafts, discarded }: DraftListing): Promise<void> {
    const { shelf } = this
    return this.inTurn(async () => {
      for (const id of shelf.ended()) await this.tellEnd(id)
      for (const { id, revision } of shelf.heads()) {
        const remote = drafts.find((one) => one.id === id)
        const sent = shelf.sent(id)
        if (remote?.revision === revision) {
          if (sent.revision !== revision) this.confirm(remote)
        } else if (!shelf.isSent(id)) {
          if (!this.turnOf(id).timer) this.plan(id, 0)
        } else if (discarded.includes(id)) {
          shelf.end(id, [])
          shelf.remove(id)
        } else if (!remote || remote.changed_at < sent.at!) await this.sendAgain(id)
        else await this.take(id).catch(() => {}) // retried with the next listing
      }
    })
  }

  /** Download a draft into the local store. Throws a `Problem` on failure. */
  fetch = (id: string) => this.inTurn(() => this.take(id))

  /** List the user's drafts in the cluster. Throws a `Problem` on failure. */
  list = () => this.call<DraftListing>("GET", "/v1/drafts")

  private turnOf(id: string): UploadState {
    if (!this.turns.has(id)) this.turns.set(id, { notBefore: 0, refusals: 0 })
    return this.turns.get(id)!
  }

  private inTurn<T>(work: () => Promise<T>): Promise<T> {
    const done = this.queue.then(work)
    this.queue = done.catch(() => {})
    return done
  }

  private plan(id: string, wait_ms: number) {
    if (!this.isOn) return
    const upload = this.turnOf(id)
    clearTimeout(upload.timer)
    upload.timer = setTimeout(
      () => {
        upload.timer = upload.since = undefined
        void this.inTurn(() => this.send(id))
      },
      Math.max(wait_ms, upload.notBefore - Date.now()),
    )
  }

  private async send(id: string) {
    const { shelf } = this
    const [copy, upload] = [shelf.copy(id), this.turnOf(id)]
    if (!copy || shelf.isSent(id)) return
    const size = sizeOf(copy.workflow)
    if (size > DRAFT_BYTES_MAX) {
      upload.trouble = `it has ${bytes(size)}, and the cluster keeps drafts of up to 1 MiB. Pinned values take most, as a rule.`
      return shelf.tell(id)
    }
    const sent = shelf.sent(id)
    const all = [...new Set([...sent.replaces, copy.head.revision])]
    const replaces = all.length > REVISIONS_MAX ? [all[0], ...all.slice(1 - REVISIONS_MAX)] : all
    shelf.note(id, { ...sent, replaces }) // the upload may succeed even if its response is lost
    const body = buildUploadBody(copy, replaces)
    upload.notBefore = Date.now() + body.length / BYTES_PER_MS
    try {
      this.confirm(await this.call<RemoteDraftSummary>("PUT", apiPath("drafts", id), body))
    } catch (error) {
      const problem = error as Problem
      if (problem.status === 409 && (await this.isOvertaken(id, replaces))) {
        if (shelf.head(id)) this.plan(shelf.move(id), 0)
        return
      }
      const isUnreachable = problem.isPassing && problem.status !== 429 && problem.status !== 507
      upload.trouble = isUnreachable ? "it cannot be reached; this page tries again." : `${problem.message}.`
      upload.notBefore =
        Date.now() +
        (isUnreachable
          ? UNREACHABLE_RETRY_MS
          : Math.min(REJECTED_RETRY_MS * 2 ** upload.refusals++, REJECTED_RETRY_MAX_MS))
      this.plan(id, 0)
      shelf.tell(id)
    }
  }

  /** Return whether another machine has changed or deleted the draft. If not, the conflict has another cause. */
  private async isOvertaken(id: string, replaces: string[]): Promise<boolean> {
    const { drafts, discarded } = await this.list().catch((): DraftListing => ({ drafts: [], discarded: [] }))
    return discarded.includes(id) || drafts.some((one) => one.id === id && !replaces.includes(one.revision))
  }

  private confirm({ id, revision, changed_at }: RemoteDraftSummary) {
    Object.assign(this.turnOf(id), { refusals: 0, trouble: undefined })
    const { replaces, isEnded } = this.shelf.sent(id)
    if (isEnded || !this.shelf.head(id)) return
    const later = replaces.slice(replaces.indexOf(revision) + 1)
    this.shelf.note(id, { revision, at: changed_at, replaces: [revision, ...later] })
  }

  /** Upload a draft again if the cluster has lost a confirmed revision, for example in a restore. */
  private async sendAgain(id: string) {
    const listing = await this.list().catch(() => undefined)
    if (!listing || listing.discarded.includes(id) || !this.shelf.isSent(id)) return
    const remote = listing.drafts.find((one) => one.id === id)
    if (remote && remote.changed_at >= this.shelf.sent(id).at!) return
    this.shelf.note(id, { replaces: remote ? [remote.revision] : [] })
    this.plan(id, 0)
  }

  private async take(id: string) {
    const { shelf } = this
    const { workflow, history, ...listed } = await this.call<RemoteDraft>("GET", apiPath("drafts", id))
    const local = shelf.head(id)
    if (!listed.mine || shelf.sent(id).isEnded) return
    if (local && (local.revision === listed.revision || !shelf.isSent(id))) return
    const { workflow_id, version, name, steps_total, changed_at, revision } = listed
    const [origin, hash] = [history?.origin, history?.hash].map((one) =>
      typeof one === "string" ? one : undefined,
    )
    shelf.put(
      {
        head: { id, workflow_id, version, name, steps_total, changed_at, revision, origin, hash },
        workflow: JSON.stringify(workflow),
        past: serializePatches(history?.past),
        future: serializePatches(history?.future),
      },
      { revision, at: changed_at, replaces: [revision] },
    )
  }

  /** Delete the known revisions of a draft from the cluster. A newer revision from another machine is preserved. */
  private async tellEnd(id: string) {
    const { replaces, isEnded } = this.shelf.sent(id)
    if (!isEnded) return
    try {
      if (replaces.length) await this.call("DELETE", `${apiPath("drafts", id)}?revisions=${replaces}`)
    } catch (error) {
      if (error instanceof Problem && error.isPassing) return // retried with the next listing
    }
    this.shelf.remove(id)
  }
}
