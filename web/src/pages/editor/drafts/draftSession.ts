/** The story that an editor shows, and its draft: stores the one in the other, and follows what other tabs store. */

import type { Workflow } from "../../../api"
import type { DraftServices } from "../../../drafts/userDrafts"
import { type LocalDraft, type DraftListener, newId } from "../../../drafts/localDraftStore"
import { definitionOf } from "../drawing"
import type { EditHistory } from "../editHistory"
import { deserializeHistory, serializeHistory } from "./historySerialization"

const AUTOSAVE_DELAY_MS = 200
const CONCURRENT_WRITE_MS = 1000 // within so long two tabs may write without seeing each other

export interface DraftSessionOptions {
  /** The draft that goes on. */
  copy?: LocalDraft
  /** What there is before the first change. */
  first: () => EditHistory
  latest: Workflow | undefined
  origin?: string
}

/** What has happened to the draft without a click here. */
export type ExternalDraftChange = "split" | "ended"

export class DraftSession {
  id = newId()
  story: EditHistory
  surprise?: ExternalDraftChange
  /** What is stored of it; nothing: it is no draft yet. */
  private stored?: Pick<EditHistory, "past" | "future"> & { workflow: string; revision: string; at?: number }
  /** The story that was looked at last for whether it has to be stored. */
  private seen: EditHistory
  private from?: string
  private origin?: string
  private timer?: ReturnType<typeof setTimeout>
  private readonly listeners = new Set<() => void>()

  /** Throws where the copy is no workflow. */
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

  /** At once; nothing where only other steps are chosen. */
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
    else if (stored && !current) shelf.note(this.id, { replaces: [stored.revision] }) // it had made room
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

  /** Whoever draws looks elsewhere, or the page ends. */
  leave = () => {
    this.store()
    if (this.stored) this.desk.courier.hurry(this.id)
  }

  /** Saved or discarded: it is no draft any more, and `story` is shown. */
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

  /** Something was written on the shelf, by anybody. */
  hear: DraftListener = (id, update) => {
    if (id !== this.id || !this.stored) return
    if (update?.movedTo) this.goOnAs(update.movedTo)
    else if (update?.isEnded) {
      this.forget()
      this.surprise = "ended"
    } else return this.follow()
    this.tell()
  }

  /** Shows what another tab or machine has stored, unless there are changes here: then both stay. */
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
      this.split() // a program has written what cannot be drawn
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
