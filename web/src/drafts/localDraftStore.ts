/** Stores drafts in the browser, by tenant and user. A draft that does not fit stays in this tab's memory. */

import { newIdempotencyKey } from "../api"

const PREFIX = "thaiyyal.draft"
const RETENTION_MS = 30 * 86_400_000
const DRAFT_CHARS_MAX = 1_500_000 // includes the undo history; browsers allow about five million in total
const FALLBACK_CHARS_MAX = 100_000 // the limit when the storage is full
/** The size of the largest import report that is stored with a draft. */
export const REPORT_CHARS_MAX = 400_000

/** The metadata of a draft, as shown in lists. */
export interface DraftSummary {
  id: string
  /** The workflow that the draft is based on, or null for a new workflow. */
  workflow_id: string | null
  version: number | null
  /** The hash of the base version. A layout-only change does not give a version a new number. */
  hash?: string
  name: string
  steps_total: number
  changed_at: string
  revision: string
  /** The source that the draft was created from: `execution ID` or `example NAME`. */
  origin?: string
  /** The latest revision from another tab that this revision builds on. */
  from?: string
}

/** A draft with its undo and redo history as JSON text. The nearest history entry comes first. */
export interface LocalDraft {
  head: DraftSummary
  workflow: string
  past: string[]
  future: string[]
  /** The report of the import that the draft comes from, as JSON text. */
  report?: string
}

/** The state of a draft in the cluster, as far as this browser knows. */
export interface DraftSyncState {
  /** The revision that the cluster has confirmed. `at` is the time by the cluster's clock. */
  revision?: string
  at?: string
  /** The revisions that the cluster may have, and that the local copy supersedes. */
  replaces: string[]
  /** Whether the draft was saved or discarded locally, and must still be deleted from the cluster. */
  isEnded?: boolean
}

/** A callback for changes to a draft in any tab. `movedTo` is set when the draft gets a new ID. */
export type DraftListener = (id: string, update?: { isEnded?: boolean; movedTo?: string }) => void

export const newId = () => newIdempotencyKey().slice(0, 16)

/** Return the draft with as much undo and redo history as fits into `sizeMax`, measured by `sizeOf`. */
export function trimHistory(
  copy: LocalDraft,
  sizeMax: number,
  sizeOf = (text: string) => text.length,
): LocalDraft {
  let left = sizeMax - sizeOf(copy.workflow) - sizeOf(copy.report ?? "")
  const [past, future]: string[][] = [[], []]
  for (let depth = 0; depth < Math.max(copy.past.length, copy.future.length); depth++)
    for (const [all, taken] of [
      [copy.past, past],
      [copy.future, future],
    ]) {
      if (taken.length < depth || depth >= all.length) continue
      const size = sizeOf(all[depth]) + 1
      if (size > left) continue
      left -= size
      taken.push(all[depth])
    }
  return { ...copy, past, future }
}

const serializeDraft = ({ head, workflow, past, future, report = "" }: LocalDraft) =>
  [JSON.stringify(head), workflow, `${past.length}${report}`, ...past, ...future].join("\n")

/** Return `otherwise` if `work` throws. Browsers can deny even read access to their storage. */
function tryOrDefault<T>(work: () => T, otherwise: T): T {
  try {
    return work()
  } catch {
    return otherwise
  }
}

/** Removes the drafts of all users from a storage, and returns the keys that remain. Unless `discardsUnsent` is set, a
 * change that the cluster does not have yet remains. */
export function removeDrafts(storage: Storage, discardsUnsent: boolean): string[] {
  const keys = () => Object.keys(storage).filter((key) => key.startsWith(`${PREFIX} `))
  for (const key of keys()) {
    const [, owner, , id] = key.split(" ")
    const store = new LocalDraftStore(decodeURIComponent(owner), () => storage)
    if (discardsUnsent || store.isSent(id)) store.remove(id)
  }
  return keys()
}

/** Returns the number of drafts, of any user, whose latest change exists only in this browser. */
export function countUnsentDrafts(): number {
  const keys = tryOrDefault(() => Object.keys(localStorage), []).filter((key) => key.startsWith(`${PREFIX} `))
  const copies = keys.map((key) => key.split(" ")).filter(([, , kind]) => kind === "copy")
  return copies.filter(([, owner, , id]) => !new LocalDraftStore(decodeURIComponent(owner)).isSent(id)).length
}

/**
 * The local drafts of one user.
 *
 * A draft and its sync state have separate storage keys, so a tab that records an upload never overwrites another
 * tab's edits.
 */
export class LocalDraftStore {
  private readonly memory = new Map<string, string>()
  private readonly listeners = new Set<DraftListener>()
  private readonly prefix: string

  constructor(
    readonly owner: string,
    private readonly storage: () => Storage = () => localStorage,
  ) {
    this.prefix = `${PREFIX} ${encodeURIComponent(owner)} `
  }

  listen(listener: DraftListener) {
    this.listeners.add(listener)
    return () => void this.listeners.delete(listener)
  }

  notify: DraftListener = (id, update) => [...this.listeners].forEach((listener) => listener(id, update))

  /** Handle a `storage` event from another tab. */
  handleStorageEvent(key: string | null, text: string | null) {
    if (!key?.startsWith(this.prefix)) return
    const [kind, id] = key.slice(this.prefix.length).split(" ")
    this.notify(id, { isEnded: kind === "sent" && tryOrDefault(() => JSON.parse(text!).isEnded, false) })
  }

  head(id: string): DraftSummary | undefined {
    const text = this.read(`copy ${id}`)
    return text
      ? tryOrDefault(() => JSON.parse(text.slice(0, text.indexOf("\n"))) as DraftSummary, undefined)
      : undefined
  }

  /** Return the summaries of all local drafts, most recently changed first. */
  heads(): DraftSummary[] {
    const heads = this.ids("copy").flatMap((id) => this.head(id) ?? [])
    return heads.sort((one, other) => Date.parse(other.changed_at) - Date.parse(one.changed_at))
  }

  copy(id: string): LocalDraft | undefined {
    const head = this.head(id)
    if (!head) return undefined
    const [, workflow, line = "", ...steps] = this.read(`copy ${id}`)!.split("\n")
    const [back, report] = [parseInt(line), line.replace(/^\d+/, "")]
    return {
      head,
      workflow,
      past: steps.slice(0, back),
      future: steps.slice(back),
      ...(report && { report }),
    }
  }

  /** Store a draft. Pass `sent` if it was downloaded from the cluster. */
  put(copy: LocalDraft, sent?: DraftSyncState) {
    const key = `copy ${copy.head.id}`
    const text = serializeDraft(trimHistory(copy, DRAFT_CHARS_MAX))
    let isStored = this.write(key, text)
    while (!isStored && this.evictOldest(copy.head.id)) isStored = this.write(key, text)
    isStored ||= this.write(key, serializeDraft(trimHistory(copy, FALLBACK_CHARS_MAX)))
    const wasInMemory = this.memory.has(key)
    if (isStored) this.memory.delete(key)
    else this.memory.set(key, text)
    if (sent || wasInMemory) this.note(copy.head.id, sent ?? this.sent(copy.head.id))
    else this.notify(copy.head.id)
  }

  /** Return whether the draft would survive a reload. */
  isStored = (id: string) => !this.memory.has(`copy ${id}`)

  /** Return whether the cluster has confirmed the local revision. */
  isSent = (id: string) => {
    const { revision } = this.sent(id)
    return !!revision && revision === this.head(id)?.revision
  }

  sent(id: string): DraftSyncState {
    return (
      tryOrDefault(() => JSON.parse(this.read(`sent ${id}`)!) as DraftSyncState | null, null) ?? {
        replaces: [],
      }
    )
  }

  /**
   * Record the sync state in the same place as the draft: in storage or in memory.
   *
   * Otherwise, an older copy that is left in storage could be mistaken for a later upload.
   */
  note(id: string, sent: DraftSyncState) {
    const [key, text] = [`sent ${id}`, JSON.stringify(sent)]
    if (this.isStored(id) && this.write(key, text)) this.memory.delete(key)
    else this.memory.set(key, text)
    this.notify(id, { isEnded: sent.isEnded })
  }

  /** Delete a saved or discarded draft locally. `replaces` lists the revisions to delete from the cluster. */
  end(id: string, replaces: string[]) {
    this.erase(`copy ${id}`)
    this.note(id, { replaces, isEnded: true })
  }

  /** Return the IDs of the drafts whose deletion the cluster has not confirmed. */
  ended = () => this.ids("sent").filter((id) => this.sent(id).isEnded)

  remove(id: string) {
    this.erase(`copy ${id}`)
    this.erase(`sent ${id}`)
    this.notify(id)
  }

  /** Turn the local copy into a separate draft, and return its new ID. */
  move(id: string): string {
    const [copy, movedTo] = [this.copy(id)!, newId()]
    this.erase(`copy ${id}`)
    this.erase(`sent ${id}`)
    this.put({ ...copy, head: { ...copy.head, id: movedTo } })
    this.notify(id, { movedTo })
    return movedTo
  }

  expire(now: number) {
    for (const { id, changed_at } of this.heads())
      if (Date.parse(changed_at) + RETENTION_MS <= now) this.remove(id)
  }

  /** Evict the oldest draft that the cluster also has. Return whether there was one. */
  private evictOldest(exceptId: string): boolean {
    const evictable = this.heads().findLast(
      ({ id }) => id !== exceptId && this.isStored(id) && this.isSent(id),
    )
    if (evictable) this.remove(evictable.id)
    return !!evictable
  }

  private ids(kind: string): string[] {
    const storage = tryOrDefault(this.storage, undefined)
    const stored = Array.from({ length: storage?.length ?? 0 }, (_, index) => storage!.key(index) ?? "")
    const own = stored
      .filter((key) => key.startsWith(this.prefix))
      .map((key) => key.slice(this.prefix.length))
    const keys = [...new Set([...own, ...this.memory.keys()])]
    return keys.filter((key) => key.startsWith(`${kind} `)).map((key) => key.slice(kind.length + 1))
  }

  private read = (key: string) =>
    this.memory.get(key) ?? tryOrDefault(() => this.storage().getItem(this.prefix + key), null)

  private write = (key: string, text: string) =>
    tryOrDefault(() => (this.storage().setItem(this.prefix + key, text), true), false)

  private erase(key: string) {
    this.memory.delete(key)
    tryOrDefault(() => this.storage().removeItem(this.prefix + key), undefined)
  }
}
