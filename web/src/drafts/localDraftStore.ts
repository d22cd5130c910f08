/** The browser's copies of drafts, by tenant and person. What its storage does not take stays in this tab's memory. */

import { newIdempotencyKey } from "../api"

const PREFIX = "thaiyyal.draft"
const RETENTION_MS = 30 * 86_400_000
const DRAFT_CHARS_MAX = 1_500_000 // with its way back: a browser has room for some five million
const FALLBACK_CHARS_MAX = 100_000 // the same where that has run out

/** What lists show of a draft. */
export interface DraftSummary {
  id: string
  /** Of what it was begun from; null for a new workflow. */
  workflow_id: string | null
  version: number | null
  /** Of that version: one that is redrawn keeps its number. */
  hash?: string
  name: string
  steps_total: number
  changed_at: string
  revision: string
  /** `execution ID`, `example NAME`. */
  origin?: string
  /** The last revision of another tab that this one goes on from. */
  from?: string
}

/** Texts of JSON; the steps back and forth with the nearest first. */
export interface LocalDraft {
  head: DraftSummary
  workflow: string
  past: string[]
  future: string[]
}

/** What the cluster has of a draft, as far as this browser knows. */
export interface DraftSyncState {
  /** The revision that it has confirmed, and when by its clock. */
  revision?: string
  at?: string
  /** Those that it may have and that the copy here goes on from. */
  replaces: string[]
  /** It was saved or discarded here, and the cluster is still to be told. */
  isEnded?: boolean
}

/** Tabs hear of what is written; `movedTo`: the draft goes on under another id. */
export type DraftListener = (id: string, update?: { isEnded?: boolean; movedTo?: string }) => void

export const newId = () => newIdempotencyKey().slice(0, 16)

/** With as much of the way back and forth as fits into `most`, by `sizeOf`. */
export function trimHistory(
  copy: LocalDraft,
  sizeMax: number,
  sizeOf = (text: string) => text.length,
): LocalDraft {
  let left = sizeMax - sizeOf(copy.workflow)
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

const serializeDraft = ({ head, workflow, past, future }: LocalDraft) =>
  [JSON.stringify(head), workflow, past.length, ...past, ...future].join("\n")

/** Browsers may forbid even the look at it. */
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

/** A copy and what was sent of it have a key each: a tab that has sent never writes over what another has drawn. */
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

  tell: DraftListener = (id, update) => [...this.listeners].forEach((listener) => listener(id, update))

  /** Another tab has written this. */
  hear(key: string | null, text: string | null) {
    if (!key?.startsWith(this.prefix)) return
    const [kind, id] = key.slice(this.prefix.length).split(" ")
    this.tell(id, { isEnded: kind === "sent" && tryOrDefault(() => JSON.parse(text!).isEnded, false) })
  }

  head(id: string): DraftSummary | undefined {
    const text = this.read(`copy ${id}`)
    return text
      ? tryOrDefault(() => JSON.parse(text.slice(0, text.indexOf("\n"))) as DraftSummary, undefined)
      : undefined
  }

  /** The one that was changed last is the first. */
  heads(): DraftSummary[] {
    const heads = this.ids("copy").flatMap((id) => this.head(id) ?? [])
    return heads.sort((one, other) => Date.parse(other.changed_at) - Date.parse(one.changed_at))
  }

  copy(id: string): LocalDraft | undefined {
    const head = this.head(id)
    if (!head) return undefined
    const [, workflow, back, ...steps] = this.read(`copy ${id}`)!.split("\n")
    return { head, workflow, past: steps.slice(0, Number(back)), future: steps.slice(Number(back)) }
  }

  /** `sent`: it has come from the cluster. */
  put(copy: LocalDraft, sent?: DraftSyncState) {
    const key = `copy ${copy.head.id}`
    const text = serializeDraft(trimHistory(copy, DRAFT_CHARS_MAX))
    let isStored = this.write(key, text)
    while (!isStored && this.makeRoom(copy.head.id)) isStored = this.write(key, text)
    isStored ||= this.write(key, serializeDraft(trimHistory(copy, FALLBACK_CHARS_MAX)))
    const wasInMemory = this.memory.has(key)
    if (isStored) this.memory.delete(key)
    else this.memory.set(key, text)
    if (sent || wasInMemory) this.note(copy.head.id, sent ?? this.sent(copy.head.id))
    else this.tell(copy.head.id)
  }

  /** Would it be here after a reload? */
  isStored = (id: string) => !this.memory.has(`copy ${id}`)

  /** Has the cluster what is here? */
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

  /** Beside its copy: an older one that is left in the storage must not pass for what was sent later. */
  note(id: string, sent: DraftSyncState) {
    const [key, text] = [`sent ${id}`, JSON.stringify(sent)]
    if (this.isStored(id) && this.write(key, text)) this.memory.delete(key)
    else this.memory.set(key, text)
    this.tell(id, { isEnded: sent.isEnded })
  }

  /** Saved or discarded; `replaces`: what the cluster is to drop. */
  end(id: string, replaces: string[]) {
    this.erase(`copy ${id}`)
    this.note(id, { replaces, isEnded: true })
  }

  /** Ids of those whose end the cluster has not confirmed. */
  ended = () => this.ids("sent").filter((id) => this.sent(id).isEnded)

  remove(id: string) {
    this.erase(`copy ${id}`)
    this.erase(`sent ${id}`)
    this.tell(id)
  }

  /** The copy goes on as a draft of its own. */
  move(id: string): string {
    const [copy, movedTo] = [this.copy(id)!, newId()]
    this.erase(`copy ${id}`)
    this.erase(`sent ${id}`)
    this.put({ ...copy, head: { ...copy.head, id: movedTo } })
    this.tell(id, { movedTo })
    return movedTo
  }

  expire(now: number) {
    for (const { id, changed_at } of this.heads())
      if (Date.parse(changed_at) + RETENTION_MS <= now) this.remove(id)
  }

  /** Drops the oldest copy of what the cluster has. */
  private makeRoom(exceptId: string): boolean {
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
