/** Autosaves an editor's history as a draft, and picks up the changes that other tabs store. */

import type { Workflow } from "../../../api"
import type { DraftServices } from "../../../drafts/userDrafts"
import { type LocalDraft, type DraftListener, newId } from "../../../drafts/localDraftStore"
import { definitionOf } from "../drawing"
import type { EditHistory } from "../editHistory"
import { deserializeHistory, serializeHistory } from "./historySerialization"

const AUTOSAVE_DELAY_MS = 200
const CONCURRENT_WRITE_MS = 1000 // within this time, two tabs may write without seeing each other's change

export interface DraftSessionOptions {
  /** The draft to resume. */
  copy?: LocalDraft
  /** Returns the state before the first change. */
  first: () => EditHistory
  latest: Workflow | undefined
  origin?: string
}

/** A change to the draft that another tab or machine caused. */
export type ExternalDraftChange = "split" | "ended"

export class DraftSession {
  id = newId()
  story: EditHistory
  surprise?: ExternalDraftChange
  /** The last stored state, or undefined if there is no draft yet. */
  private stored?: Pick<EditHistory, "past" | "future"> & { workflow: string; revision: string; at?: number }
  /** The history that `store` last checked for changes. */
  private seen: EditHistory
  private from?: string
  private origin?: string
  private timer?: ReturnType<typeof setTimeout>
  private readonly listeners = new Set<() => void>()

  /** Throws if the draft to resume is not a workflow. */
  constructor(
    readonly desk: DraftServices,
    private readonly start: DraftSessionOptions,
  ) {
    this.origin = start.origin
    this.story = this.seen = start.copy ? this.read(start.copy) : start.first()
  }

  get isDraft() {
    return !!this.stored
  }

  subscribe = (listener: () => void) => {
    this.listeners.add(listener)
    return () => void this.listeners.delete(listener)
  }

  update = (next: (before: EditHistory) => EditHistory) => {
    const story = next(this.story)
    if (story === this.story) return
    this.story = story
    this.timer ??= setTimeout(this.store, AUTOSAVE_DELAY_MS)
    this.tell()
  }

  /** Store the draft immediately, unless only the selection has changed. */
  store = () => {
    clearTimeout(this.timer)
    this.timer = undefined
    const { story, stored } = this
    const { shelf, courier } = this.desk
    const { past, future, base } = story
    const seen = this.seen
    this.seen = story
    if (story === seen || (!stored && past === seen.past && future === seen.future)) return
    const definition = definitionOf(story.present)
    const workflow = JSON.stringify(definition)
    if (stored?.workflow === workflow && stored.past === past && stored.future === future) return
    const current = shelf.head(this.id)
    if (stored && current && current.revision !== stored.revision) this.goOnAs(newId())
    // The local copy may have been evicted to free space.
    else if (stored && !current) shelf.note(this.id, { replaces: [stored.revision] })
    if (this.surprise === "ended") this.surprise = undefined
    const revision = newId()
    this.stored = { past, future, workflow, revision, at: Date.now() }
    const head = {
      id: this.id,
      workflow_id: base?.id ?? null,
      version: base?.version ?? null,
      hash: base?.hash,
      name: typeof definition.name === "string" ? definition.name.slice(0, 200) : "",
      steps_total: story.present.steps.length,
      changed_at: new Date().toISOString(),
      revision,
      origin: this.origin,
      from: this.from,
    }
    shelf.put({ head, workflow, ...serializeHistory(story, definition) })
    courier.changed(this.id, workflow.length)
    this.tell()
  }

  /** Store and upload the draft, because the user has switched away or the page is closing. */
  leave = () => {
    this.store()
    if (this.stored) this.desk.courier.hurry(this.id)
  }

  /** Delete the draft after it was saved or discarded, and show `story` instead. */
  end(story = this.start.first()) {
    const { id, stored, desk } = this
    this.forget()
    this.surprise = undefined
    this.story = this.seen = story
    const current = desk.shelf.head(id)
    if (stored && (!current || current.revision === stored.revision))
      void desk.courier.end(id, current ? undefined : stored.revision)
    this.tell()
  }

  /** Handle a change to the local draft store, from any source. */
  hear: DraftListener = (id, update) => {
    if (id !== this.id || !this.stored) return
    if (update?.movedTo) this.goOnAs(update.movedTo)
    else if (update?.isEnded) {
      this.forget()
      this.surprise = "ended"
    } else return this.follow()
    this.tell()
  }

  /** Load the revision from another tab or machine. If this tab has changes too, split them into a second draft. */
  follow() {
    const isOutdated = () => {
      const current = this.desk.shelf.head(this.id)
      return !!this.stored && !!current && current.revision !== this.stored.revision
    }
    if (!isOutdated()) return
    this.store()
    if (!isOutdated()) return
    const copy = this.desk.shelf.copy(this.id)!
    const { revision, at = 0 } = this.stored!
    if (Date.now() - at < CONCURRENT_WRITE_MS && copy.head.from !== revision) return this.split()
    const selectedIds = new Set(
      this.story.present.steps.filter(({ selected }) => selected).map(({ id }) => id),
    )
    try {
      const story = this.read(copy)
      const steps = story.present.steps.map((step) =>
        selectedIds.has(step.id) ? { ...step, selected: true } : step,
      )
      this.story = this.seen = { ...story, present: { ...story.present, steps } }
      this.tell()
    } catch {
      this.split() // an API client has stored something that the canvas cannot show
    }
  }

  private split() {
    this.stored = { ...this.stored!, workflow: "" }
    this.seen = { ...this.story }
    this.store()
  }

  private read(copy: LocalDraft): EditHistory {
    const story = deserializeHistory(copy, this.start.latest)
    const { id, revision, origin } = copy.head
    const workflow = JSON.stringify(definitionOf(story.present))
    this.stored = { past: story.past, future: story.future, workflow, revision }
    Object.assign(this, { id, origin, from: revision })
    return story
  }

  private goOnAs(id: string) {
    this.id = id
    this.surprise = "split"
  }

  private forget() {
    this.id = newId()
    this.stored = this.from = undefined
  }

  private tell() {
    for (const listener of [...this.listeners]) listener()
  }
}
