/** Autosaves an editor's history as a draft, and picks up the changes that other tabs store. */

import type { Workflow } from "../../../api"
import type { DraftServices } from "../../../drafts/userDrafts"
import { type LocalDraft, type DraftListener, newId, REPORT_CHARS_MAX } from "../../../drafts/localDraftStore"
import { definitionOf } from "../editorGraph"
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
  editHistory: EditHistory
  externalChange?: ExternalDraftChange
  /** The import report as JSON text. It is empty if the user has closed it. */
  report?: string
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
    readonly draftServices: DraftServices,
    private readonly start: DraftSessionOptions,
  ) {
    this.origin = start.origin
    this.editHistory = this.seen = start.copy ? this.read(start.copy) : start.first()
  }

  get isDraft() {
    return !!this.stored
  }

  subscribe = (listener: () => void) => {
    this.listeners.add(listener)
    return () => void this.listeners.delete(listener)
  }

  update = (next: (before: EditHistory) => EditHistory) => {
    const editHistory = next(this.editHistory)
    if (editHistory === this.editHistory) return
    this.editHistory = editHistory
    this.timer ??= setTimeout(this.store, AUTOSAVE_DELAY_MS)
    this.notify()
  }

  setReport(report: string) {
    this.report = report
    if (this.stored) this.storeAgain()
    this.notify()
  }

  /** Store the draft immediately, unless only the selection has changed. */
  store = () => {
    clearTimeout(this.timer)
    this.timer = undefined
    const { editHistory, stored } = this
    const { localStore, sync } = this.draftServices
    const { past, future, base } = editHistory
    const seen = this.seen
    this.seen = editHistory
    if (editHistory === seen || (!stored && past === seen.past && future === seen.future)) return
    const definition = definitionOf(editHistory.present)
    const workflow = JSON.stringify(definition)
    if (stored?.workflow === workflow && stored.past === past && stored.future === future) return
    const current = localStore.head(this.id)
    if (stored && current && current.revision !== stored.revision) this.continueAs(newId())
    // The local copy may have been evicted to free space.
    else if (stored && !current) localStore.note(this.id, { replaces: [stored.revision] })
    if (this.externalChange === "ended") this.externalChange = undefined
    const revision = newId()
    this.stored = { past, future, workflow, revision, at: Date.now() }
    const head = {
      id: this.id,
      workflow_id: base?.id ?? null,
      version: base?.version ?? null,
      hash: base?.hash,
      name: typeof definition.name === "string" ? definition.name.slice(0, 200) : "",
      steps_total: editHistory.present.steps.length,
      changed_at: new Date().toISOString(),
      revision,
      origin: this.origin,
      from: this.from,
    }
    const report = this.report && this.report.length <= REPORT_CHARS_MAX ? this.report : undefined
    localStore.put({ head, workflow, report, ...serializeHistory(editHistory, definition) })
    sync.changed(this.id, workflow.length)
    this.notify()
  }

  /** Store and upload the draft, because the user has switched away or the page is closing. */
  leave = () => {
    this.store()
    if (this.stored) this.draftServices.sync.uploadNow(this.id)
  }

  /** Delete the draft after it was saved or discarded, and show `editHistory` instead. */
  end(editHistory = this.start.first()) {
    const { id, stored, draftServices } = this
    this.forget()
    this.externalChange = undefined
    this.editHistory = this.seen = editHistory
    const current = draftServices.localStore.head(id)
    if (stored && (!current || current.revision === stored.revision))
      void draftServices.sync.end(id, current ? undefined : stored.revision)
    this.notify()
  }

  /** Handle a change to the local draft store, from any source. */
  handleDraftChange: DraftListener = (id, update) => {
    if (id !== this.id || !this.stored) return
    if (update?.movedTo) this.continueAs(update.movedTo)
    else if (update?.isEnded) {
      this.forget()
      this.externalChange = "ended"
    } else return this.follow()
    this.notify()
  }

  /** Load the revision from another tab or machine. If this tab has changes too, split them into a second draft. */
  follow() {
    const isOutdated = () => {
      const current = this.draftServices.localStore.head(this.id)
      return !!this.stored && !!current && current.revision !== this.stored.revision
    }
    if (!isOutdated()) return
    this.store()
    if (!isOutdated()) return
    const copy = this.draftServices.localStore.copy(this.id)!
    const { revision, at = 0 } = this.stored!
    if (Date.now() - at < CONCURRENT_WRITE_MS && copy.head.from !== revision) return this.storeAgain()
    const selectedIds = new Set(
      this.editHistory.present.steps.filter(({ selected }) => selected).map(({ id }) => id),
    )
    try {
      const editHistory = this.read(copy)
      const steps = editHistory.present.steps.map((step) =>
        selectedIds.has(step.id) ? { ...step, selected: true } : step,
      )
      this.editHistory = this.seen = { ...editHistory, present: { ...editHistory.present, steps } }
      this.notify()
    } catch {
      this.storeAgain() // an API client has stored something that the canvas cannot show
    }
  }

  /** Store the draft even if its history is unchanged. If another tab has changed it, this splits it in two. */
  private storeAgain() {
    this.stored = { ...this.stored!, workflow: "" }
    this.seen = { ...this.editHistory }
    this.store()
  }

  private read(copy: LocalDraft): EditHistory {
    const editHistory = deserializeHistory(copy, this.start.latest)
    const { id, revision, origin } = copy.head
    const workflow = JSON.stringify(definitionOf(editHistory.present))
    this.stored = { past: editHistory.past, future: editHistory.future, workflow, revision }
    Object.assign(this, { id, origin, from: revision, report: copy.report })
    return editHistory
  }

  private continueAs(id: string) {
    this.id = id
    this.externalChange = "split"
  }

  private forget() {
    this.id = newId()
    this.stored = this.from = undefined
  }

  private notify() {
    for (const listener of [...this.listeners]) listener()
  }
}
