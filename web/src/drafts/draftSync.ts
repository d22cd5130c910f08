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
/** The code of the problem that a call throws while the owner of the drafts is not logged in. */
export const OTHER_USER = "other_user"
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
  history: { past?: Json; future?: Json; origin?: Json; hash?: Json; report?: Json } | null
}

/** Sends an API request whose `body` is JSON text. Throws a `Problem` on failure. */
export type DraftApiCall = <T>(method: "GET" | "PUT" | "DELETE", path: string, body?: string) => Promise<T>

interface UploadState {
  timer?: ReturnType<typeof setTimeout>
  /** The time of the oldest change that has not been uploaded. */
  since?: number
  notBefore: number
  refusals: number
  failure?: string
}

const sizeOf = (text: string) => new TextEncoder().encode(text).length
const serializePatches = (steps: Json | undefined) =>
  Array.isArray(steps) ? steps.map((one) => JSON.stringify(one)) : []

function buildUploadBody(copy: LocalDraft, replaces: string[]): string {
  const { workflow_id, version, revision, origin, hash } = copy.head
  const sizeMax = DRAFT_BYTES_MAX - HISTORY_OVERHEAD_BYTES
  const report = sizeOf(copy.workflow + (copy.report ?? "")) <= sizeMax ? copy.report : undefined
  const { past, future } = trimHistory({ ...copy, report }, sizeMax, sizeOf)
  const historyPrefix = JSON.stringify({ origin: origin ?? null, hash }).slice(0, -1)
  const history = `${historyPrefix}${report ? `,"report":${report}` : ""},"past":[${past}],"future":[${future}]}`
  const fits = sizeOf(copy.workflow) <= sizeMax
  const head = JSON.stringify({ workflow_id, version, revision, replaces }).slice(0, -1)
  return `${head},"workflow":${copy.workflow},"history":${fits ? history : null}}`
}

export class DraftSync {
  /** Whether uploads are enabled. A user who may not write workflows has only local drafts. */
  isOn = false
  private readonly uploads = new Map<string, UploadState>()
  private queue: Promise<unknown> = Promise.resolve()

  constructor(
    private readonly localStore: LocalDraftStore,
    private readonly call: DraftApiCall,
  ) {}

  /** Return the reason why the draft could not be uploaded, if any. */
  failure = (id: string) => this.uploads.get(id)?.failure

  /** Schedule the upload of a changed draft. `size` is its approximate size in bytes. */
  changed(id: string, size: number) {
    const [upload, now] = [this.uploadStateOf(id), Date.now()]
    upload.since ??= now
    if (size > DRAFT_BYTES_MAX)
      this.uploadNow(id) // reports the size error immediately
    else this.scheduleUpload(id, Math.min(DEBOUNCE_MS, upload.since + DEBOUNCE_MAX_MS - now))
  }

  /** Upload without the usual delay, because the user has left and may continue on another machine. */
  uploadNow(id: string) {
    const upload = this.uploadStateOf(id)
    if (!upload.refusals) upload.notBefore = 0
    this.scheduleUpload(id, 0)
  }

  /** Delete a draft that was saved or discarded. `revision` is a remote revision that the user has seen. */
  end(id: string, revision?: string): Promise<void> {
    const { replaces } = this.localStore.sent(id)
    this.localStore.end(
      id,
      [...new Set([...replaces, ...(revision ? [revision] : [])])].slice(-REVISIONS_MAX),
    )
    return this.enqueue(async () => {
      await this.deleteRemote(id)
      for (const [other, upload] of this.uploads) {
        if (!upload.refusals) continue
        upload.notBefore = 0 // the deletion has freed quota
        this.scheduleUpload(other, 0)
      }
    })
  }

  /** Reconcile the local drafts with the cluster's listing, which may be a few seconds old. */
  reconcile({ drafts, discarded }: DraftListing): Promise<void> {
    const { localStore } = this
    return this.enqueue(async () => {
      for (const id of localStore.ended()) await this.deleteRemote(id)
      for (const { id, revision } of localStore.heads()) {
        const remote = drafts.find((one) => one.id === id)
        const sent = localStore.sent(id)
        if (remote?.revision === revision) {
          if (sent.revision !== revision) this.confirm(remote)
        } else if (!localStore.isSent(id)) {
          if (!this.uploadStateOf(id).timer) this.scheduleUpload(id, 0)
        } else if (discarded.includes(id)) {
          localStore.end(id, [])
          localStore.remove(id)
        } else if (!remote || remote.changed_at < sent.at!) await this.sendAgain(id)
        else await this.download(id).catch(() => {}) // retried with the next listing
      }
    })
  }

  /** Download a draft into the local store. Throws a `Problem` on failure. */
  fetch = (id: string) => this.enqueue(() => this.download(id))

  /** List the user's drafts in the cluster. Throws a `Problem` on failure. */
  list = () => this.call<DraftListing>("GET", "/v1/drafts")

  private uploadStateOf(id: string): UploadState {
    if (!this.uploads.has(id)) this.uploads.set(id, { notBefore: 0, refusals: 0 })
    return this.uploads.get(id)!
  }

  private enqueue<T>(work: () => Promise<T>): Promise<T> {
    const done = this.queue.then(work)
    this.queue = done.catch(() => {})
    return done
  }

  private scheduleUpload(id: string, wait_ms: number) {
    if (!this.isOn) return
    const upload = this.uploadStateOf(id)
    clearTimeout(upload.timer)
    upload.timer = setTimeout(
      () => {
        upload.timer = upload.since = undefined
        void this.enqueue(() => this.send(id))
      },
      Math.max(wait_ms, upload.notBefore - Date.now()),
    )
  }

  private async send(id: string) {
    const { localStore } = this
    const [copy, upload] = [localStore.copy(id), this.uploadStateOf(id)]
    if (!copy || localStore.isSent(id)) return
    const size = sizeOf(copy.workflow)
    if (size > DRAFT_BYTES_MAX) {
      upload.failure = `its size is ${bytes(size)}, and the cluster stores drafts of up to 1 MiB. Try removing pinned sample data.`
      return localStore.notify(id)
    }
    const sent = localStore.sent(id)
    const all = [...new Set([...sent.replaces, copy.head.revision])]
    const replaces = all.length > REVISIONS_MAX ? [all[0], ...all.slice(1 - REVISIONS_MAX)] : all
    localStore.note(id, { ...sent, replaces }) // the upload may succeed even if its response is lost
    const body = buildUploadBody(copy, replaces)
    upload.notBefore = Date.now() + body.length / BYTES_PER_MS
    try {
      this.confirm(await this.call<RemoteDraftSummary>("PUT", apiPath("drafts", id), body))
    } catch (error) {
      const problem = error as Problem
      if (problem.status === 409 && (await this.hasRemoteChange(id, replaces))) {
        if (localStore.head(id)) this.scheduleUpload(localStore.move(id), 0)
        return
      }
      if (problem.code === OTHER_USER) return // `reconcile` uploads the draft when its owner is back
      const isUnreachable = problem.isPassing && problem.status !== 429 && problem.status !== 507
      upload.failure = isUnreachable ? "the cluster is unreachable. Retrying…" : `${problem.message}.`
      upload.notBefore =
        Date.now() +
        (isUnreachable
          ? UNREACHABLE_RETRY_MS
          : Math.min(REJECTED_RETRY_MS * 2 ** upload.refusals++, REJECTED_RETRY_MAX_MS))
      this.scheduleUpload(id, 0)
      localStore.notify(id)
    }
  }

  /** Return whether another machine has changed or deleted the draft. If not, the conflict has another cause. */
  private async hasRemoteChange(id: string, replaces: string[]): Promise<boolean> {
    const { drafts, discarded } = await this.list().catch((): DraftListing => ({ drafts: [], discarded: [] }))
    return discarded.includes(id) || drafts.some((one) => one.id === id && !replaces.includes(one.revision))
  }

  private confirm({ id, revision, changed_at }: RemoteDraftSummary) {
    Object.assign(this.uploadStateOf(id), { refusals: 0, failure: undefined })
    const { replaces, isEnded } = this.localStore.sent(id)
    if (isEnded || !this.localStore.head(id)) return
    const later = replaces.slice(replaces.indexOf(revision) + 1)
    this.localStore.note(id, { revision, at: changed_at, replaces: [revision, ...later] })
  }

  /** Upload a draft again if the cluster has lost a confirmed revision, for example in a restore. */
  private async sendAgain(id: string) {
    const listing = await this.list().catch(() => undefined)
    if (!listing || listing.discarded.includes(id) || !this.localStore.isSent(id)) return
    const remote = listing.drafts.find((one) => one.id === id)
    if (remote && remote.changed_at >= this.localStore.sent(id).at!) return
    this.localStore.note(id, { replaces: remote ? [remote.revision] : [] })
    this.scheduleUpload(id, 0)
  }

  private async download(id: string) {
    const { localStore } = this
    const { workflow, history, ...listed } = await this.call<RemoteDraft>("GET", apiPath("drafts", id))
    const local = localStore.head(id)
    if (!listed.mine || localStore.sent(id).isEnded) return
    if (local && (local.revision === listed.revision || !localStore.isSent(id))) return
    const { workflow_id, version, name, steps_total, changed_at, revision } = listed
    const [origin, hash] = [history?.origin, history?.hash].map((one) =>
      typeof one === "string" ? one : undefined,
    )
    localStore.put(
      {
        head: { id, workflow_id, version, name, steps_total, changed_at, revision, origin, hash },
        workflow: JSON.stringify(workflow),
        past: serializePatches(history?.past),
        future: serializePatches(history?.future),
        report: history?.report?.constructor === Object ? JSON.stringify(history.report) : undefined,
      },
      { revision, at: changed_at, replaces: [revision] },
    )
  }

  /** Delete the known revisions of a draft from the cluster. A newer revision from another machine is preserved. */
  private async deleteRemote(id: string) {
    const { replaces, isEnded } = this.localStore.sent(id)
    if (!isEnded) return
    try {
      if (replaces.length) await this.call("DELETE", `${apiPath("drafts", id)}?revisions=${replaces}`)
    } catch (error) {
      if (error instanceof Problem && error.isPassing) return // retried with the next listing
    }
    this.localStore.remove(id)
  }
}
