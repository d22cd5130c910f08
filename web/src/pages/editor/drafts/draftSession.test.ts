import { afterEach, beforeEach, expect, test, vi } from "vitest"
import { Problem } from "../../../api"
import { type DraftApiCall, DraftSync, OTHER_USER } from "../../../drafts/draftSync"
import { LocalDraftStore } from "../../../drafts/localDraftStore"
import { toEditorStep } from "../editorGraph"
import { createHistory, recordChange, redoChange, undoChange } from "../editHistory"
import { DraftSession } from "./draftSession"

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const advanceTime = (ms: number) => vi.advanceTimersByTimeAsync(ms)

/** An in-memory cluster that follows the rules of the real draft routes. */
class FakeCluster {
  rows = new Map<string, { revision: string; [field: string]: unknown } | null>()
  puts = 0
  failure?: "away" | "responses are lost" | "full" | "other user"

  call = (async (method, path, body) => {
    if (this.failure === "away") throw new Problem(0, "unreachable", "")
    if (this.failure === "other user") throw new Problem(403, OTHER_USER, "a different user is logged in")
    const [, id, revisions] = /^\/v1\/drafts\/?(\w*)(?:\?revisions=(.*))?$/.exec(path)!
    const rows = [...this.rows]
    if (!id)
      return {
        drafts: rows.flatMap(([, row]) => row ?? []),
        discarded: rows.flatMap(([id, row]) => (row ? [] : id)),
      }
    const known = this.rows.get(id)
    if (method === "GET") return known
    const sent = body ? JSON.parse(body) : { replaces: revisions.split(",") }
    if (body) this.puts++
    if (body && this.failure === "full") throw new Problem(429, "overloaded", "you have 100 drafts")
    if (known !== undefined && !sent.replaces.includes(known?.revision))
      throw new Problem(409, "conflict", "")
    this.rows.set(id, body ? { ...sent, id, mine: true, changed_at: new Date().toISOString() } : null)
    if (this.failure === "responses are lost") throw new Problem(0, "unreachable", "")
    return this.rows.get(id)
  }) as DraftApiCall

  /** The step IDs of each draft. */
  get draftStepIds() {
    const drafts = [...this.rows.values()].flatMap((row) =>
      row ? [row.workflow as { nodes: { id: string }[] }] : [],
    )
    return drafts.map(({ nodes }) => nodes.map(({ id }) => id).join("")).sort()
  }
}

class FakeBrowser {
  private readonly items = new Map<string, string>()
  private readonly localStores: LocalDraftStore[] = []

  constructor(
    private readonly cluster: FakeCluster,
    public capacity = 5_000_000,
  ) {}

  get used() {
    return [...this.items.values()].join("").length
  }

  /** Open a new tab, optionally with an existing draft. */
  async open(id?: string, owner = "ann") {
    const { items } = this
    const storage = {
      get length() {
        return items.size
      },
      key: (place: number) => [...items.keys()][place],
      getItem: (key: string) => items.get(key) ?? null,
      removeItem: (key: string) => items.delete(key),
      setItem: (key: string, text: string) => {
        if (this.used - (items.get(key)?.length ?? 0) + text.length > this.capacity) throw new Error("full")
        items.set(key, text)
        for (const other of this.localStores)
          if (other !== localStore) setTimeout(() => other.handleStorageEvent(key, text), 1)
      },
    } as unknown as Storage
    const localStore: LocalDraftStore = new LocalDraftStore(owner, () => storage)
    this.localStores.push(localStore)
    const sync = Object.assign(new DraftSync(localStore, this.cluster.call), { isOn: true })
    if (id && !localStore.head(id) && this.cluster.rows.get(id)) await sync.fetch(id)
    const start = {
      copy: id ? localStore.copy(id) : undefined,
      first: () => createHistory(undefined),
      latest: undefined,
    }
    const session = new DraftSession({ localStore, sync }, start)
    localStore.listen(session.handleDraftChange)
    return session
  }
}

const addStep = (session: DraftSession, id: string, text = "") =>
  session.update((history) => {
    const step = toEditorStep({ id, data: { text } }, { x: 0, y: 0 })
    return recordChange(history, "", { ...history.present, steps: [...history.present.steps, step] })
  })
const stepIds = ({ editHistory: history }: DraftSession) => history.present.steps.map(({ id }) => id).join("")
const reconcile = async ({ draftServices: { sync } }: DraftSession) => sync.reconcile(await sync.list())

async function setUpDraft(ids: string) {
  const cluster = new FakeCluster()
  const browser = new FakeBrowser(cluster)
  const tab = await browser.open()
  for (const id of ids) addStep(tab, id)
  await advanceTime(3000)
  return { cluster, browser, tab }
}

test("the way back and forth is there after a reload and on another machine, and for nobody else", async () => {
  const { cluster, browser, tab } = await setUpDraft("abc")
  tab.update(undoChange)
  await advanceTime(3000)
  for (const where of [browser, new FakeBrowser(cluster)]) {
    const again = await where.open(tab.id)
    expect(again.editHistory.present.steps.map(({ position }) => position.x)).toEqual([0, 0])
    const seen = [redoChange, undoChange, undoChange, undoChange].map(
      (action) => (again.update(action), stepIds(again)),
    )
    expect(seen).toEqual(["abc", "ab", "a", ""])
  }
  expect((await browser.open(undefined, "bob")).draftServices.localStore.heads()).toEqual([])
})

test("a minute of editing causes a few uploads, and selecting steps causes none", async () => {
  const { cluster, tab } = await setUpDraft("")
  const choose = () => tab.update((history) => ({ ...history, present: { ...history.present } }))
  choose()
  await advanceTime(20_000)
  expect(tab.isDraft).toBe(false)
  for (let count = 0; count < 120; count++) await (addStep(tab, `s${count}`), advanceTime(500))
  await advanceTime(20_000)
  const { puts } = cluster
  expect(puts).toBeGreaterThan(3)
  expect(puts).toBeLessThan(9)
  choose()
  await reconcile(tab)
  await advanceTime(20_000)
  expect(cluster.puts).toBe(puts)
})

test("a hundred undo entries take little more space than the large workflow itself", async () => {
  const { browser, tab } = await setUpDraft("")
  for (let count = 0; count < 500; count++) addStep(tab, `s${count}`)
  tab.store()
  const copy = tab.draftServices.localStore.copy(tab.id)!
  expect(copy.past).toHaveLength(100)
  expect(browser.used).toBeLessThan(copy.workflow.length * 1.3)
})

test("a tab follows another, and two that change a draft at once make two", async () => {
  const { cluster, browser, tab } = await setUpDraft("a")
  const other = await browser.open(tab.id)
  addStep(other, "b")
  await advanceTime(3000)
  expect([stepIds(tab), tab.id]).toEqual(["ab", other.id])
  addStep(tab, "x")
  addStep(other, "y")
  await advanceTime(3000)
  expect([stepIds(tab), stepIds(other), other.externalChange]).toEqual(["abx", "aby", "split"])
  expect(cluster.draftStepIds).toEqual(["abx", "aby"])
})

test("a machine follows another, and two that have changed a draft make two", async () => {
  const { cluster, tab } = await setUpDraft("a")
  const other = await new FakeBrowser(cluster).open(tab.id)
  addStep(other, "b")
  await advanceTime(3000)
  await reconcile(tab)
  expect(stepIds(tab)).toBe("ab")
  cluster.failure = "away"
  addStep(tab, "x")
  addStep(other, "y")
  await advanceTime(60_000)
  cluster.failure = undefined
  await advanceTime(10_000)
  expect(cluster.draftStepIds).toEqual(["abx", "aby"])
  expect(tab.id).not.toBe(other.id)
})

test("lost responses do not create a second draft", async () => {
  const { cluster, tab } = await setUpDraft("a")
  cluster.failure = "responses are lost"
  for (const id of "bc") await (addStep(tab, id), advanceTime(5000))
  cluster.failure = undefined
  addStep(tab, "d")
  await advanceTime(10_000)
  expect(cluster.draftStepIds).toEqual(["abcd"])
})

test("a discard reaches the cluster and other machines later, but preserves their newer edits", async () => {
  const { cluster, tab } = await setUpDraft("a")
  const [idle, busy] = [
    await new FakeBrowser(cluster).open(tab.id),
    await new FakeBrowser(cluster).open(tab.id),
  ]
  cluster.failure = "away"
  tab.end()
  await advanceTime(1000)
  cluster.failure = undefined
  await reconcile(tab)
  expect([stepIds(tab), cluster.draftStepIds]).toEqual(["", []])
  await reconcile(idle)
  expect([idle.draftServices.localStore.heads(), idle.externalChange]).toEqual([[], "ended"])
  addStep(busy, "b")
  await advanceTime(10_000)
  expect(cluster.draftStepIds).toEqual(["ab"])
})

test("a cluster that was restored gets again what it had confirmed", async () => {
  const { cluster, tab } = await setUpDraft("a")
  for (const backup of [new Map(cluster.rows), new Map()]) {
    addStep(tab, "b" + backup.size)
    await advanceTime(3000)
    cluster.rows = backup
    await reconcile(tab)
    await advanceTime(3000)
    expect(cluster.draftStepIds).toEqual([stepIds(tab)])
  }
  expect(stepIds(tab)).toBe("ab1b0")
})

test("a full storage evicts only uploaded drafts, and then reports that it is full", async () => {
  const { cluster, browser, tab } = await setUpDraft("")
  browser.capacity = 25_000
  addStep(tab, "a", "x".repeat(10_000))
  await advanceTime(3000)
  cluster.failure = "away"
  const others = [await browser.open(), await browser.open(), await browser.open()]
  for (const other of others) (addStep(other, "b", "x".repeat(10_000)), other.store())
  expect(others.map(({ id, draftServices }) => draftServices.localStore.isStored(id))).toEqual([
    true,
    true,
    false,
  ])
  expect(tab.draftServices.localStore.head(tab.id)).toBeUndefined()
  cluster.failure = undefined
  addStep(tab, "c")
  await advanceTime(10_000)
  expect(cluster.draftStepIds).toEqual(["ac", "b", "b", "b"])
})

test("exceeding the cluster's quota is reported, and rarely retried", async () => {
  const { cluster, tab } = await setUpDraft("")
  const { sync } = tab.draftServices
  cluster.failure = "full"
  addStep(tab, "a")
  await advanceTime(3_600_000)
  expect([sync.failure(tab.id), cluster.puts]).toEqual(["you have 100 drafts.", 7])
  const other = await new FakeBrowser(cluster).open()
  addStep(other, "big", "ä".repeat(600_000))
  await advanceTime(3000)
  expect(other.draftServices.sync.failure(other.id)).toContain("up to 1 MiB")
  expect([other.draftServices.localStore.isStored(other.id), cluster.puts]).toEqual([true, 7])
})

test("a draft is uploaded as soon as its owner has logged in again", async () => {
  const { cluster, tab } = await setUpDraft("")
  cluster.failure = "other user"
  addStep(tab, "a")
  await advanceTime(3000)
  cluster.failure = undefined
  await reconcile(tab)
  await advanceTime(100)
  expect([cluster.draftStepIds, tab.draftServices.sync.failure(tab.id)]).toEqual([["a"], undefined])
})
