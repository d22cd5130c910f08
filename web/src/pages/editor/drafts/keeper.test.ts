import { afterEach, beforeEach, expect, test, vi } from "vitest"
import { Problem } from "../../../api"
import { type Call, Courier } from "../../../drafts/courier"
import { Shelf } from "../../../drafts/shelf"
import { drawnStep } from "../drawing"
import { begun, changed, redone, undone } from "../story"
import { Keeper } from "./keeper"

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms)

/** By the rules of the node's routes. */
class Cluster {
  rows = new Map<string, { revision: string; [field: string]: unknown } | null>()
  puts = 0
  trouble?: "away" | "answers are lost" | "full"

  call = (async (method, path, body) => {
    if (this.trouble === "away") throw new Problem(0, "unreachable", "")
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
    if (body && this.trouble === "full") throw new Problem(429, "overloaded", "you have 100 drafts")
    if (known !== undefined && !sent.replaces.includes(known?.revision))
      throw new Problem(409, "conflict", "")
    this.rows.set(id, body ? { ...sent, id, mine: true, changed_at: new Date().toISOString() } : null)
    if (this.trouble === "answers are lost") throw new Problem(0, "unreachable", "")
    return this.rows.get(id)
  }) as Call

  /** The ids of the steps of each draft. */
  get drawn() {
    const drafts = [...this.rows.values()].flatMap((row) =>
      row ? [row.workflow as { nodes: { id: string }[] }] : [],
    )
    return drafts.map(({ nodes }) => nodes.map(({ id }) => id).join("")).sort()
  }
}

class Browser {
  private readonly items = new Map<string, string>()
  private readonly shelves: Shelf[] = []

  constructor(
    private readonly cluster: Cluster,
    public room = 5_000_000,
  ) {}

  get used() {
    return [...this.items.values()].join("").length
  }

  /** A new tab, with this draft. */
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
        if (this.used - (items.get(key)?.length ?? 0) + text.length > this.room) throw new Error("full")
        items.set(key, text)
        for (const other of this.shelves) if (other !== shelf) setTimeout(() => other.hear(key, text), 1)
      },
    } as unknown as Storage
    const shelf: Shelf = new Shelf(owner, () => storage)
    this.shelves.push(shelf)
    const courier = Object.assign(new Courier(shelf, this.cluster.call), { isOn: true })
    if (id && !shelf.head(id) && this.cluster.rows.get(id)) await courier.fetch(id)
    const start = { copy: id ? shelf.copy(id) : undefined, first: () => begun(undefined), latest: undefined }
    const keeper = new Keeper({ shelf, courier }, start)
    shelf.listen(keeper.hear)
    return keeper
  }
}

const draw = (keeper: Keeper, id: string, text = "") =>
  keeper.update((story) => {
    const step = drawnStep({ id, data: { text } }, { x: 0, y: 0 })
    return changed(story, "", { ...story.present, steps: [...story.present.steps, step] })
  })
const shown = ({ story }: Keeper) => story.present.steps.map(({ id }) => id).join("")
const look = async ({ desk: { courier } }: Keeper) => courier.agree(await courier.list())

async function drawn(ids: string) {
  const cluster = new Cluster()
  const browser = new Browser(cluster)
  const tab = await browser.open()
  for (const id of ids) draw(tab, id)
  await pass(3000)
  return { cluster, browser, tab }
}

test("the way back and forth is there after a reload and on another machine, and for nobody else", async () => {
  const { cluster, browser, tab } = await drawn("abc")
  tab.update(undone)
  await pass(3000)
  for (const where of [browser, new Browser(cluster)]) {
    const again = await where.open(tab.id)
    expect(again.story.present.steps.map(({ position }) => position.x)).toEqual([0, 0])
    const seen = [redone, undone, undone, undone].map((way) => (again.update(way), shown(again)))
    expect(seen).toEqual(["abc", "ab", "a", ""])
  }
  expect((await browser.open(undefined, "bob")).desk.shelf.heads()).toEqual([])
})

test("who draws for a minute sends a few times, and who only chooses steps not at all", async () => {
  const { cluster, tab } = await drawn("")
  const choose = () => tab.update((story) => ({ ...story, present: { ...story.present } }))
  choose()
  await pass(20_000)
  expect(tab.isDraft).toBe(false)
  for (let count = 0; count < 120; count++) await (draw(tab, `s${count}`), pass(500))
  await pass(20_000)
  const { puts } = cluster
  expect(puts).toBeGreaterThan(3)
  expect(puts).toBeLessThan(9)
  choose()
  await look(tab)
  await pass(20_000)
  expect(cluster.puts).toBe(puts)
})

test("a hundred steps back of a big drawing take little more than the drawing", async () => {
  const { browser, tab } = await drawn("")
  for (let count = 0; count < 500; count++) draw(tab, `s${count}`)
  tab.store()
  const copy = tab.desk.shelf.copy(tab.id)!
  expect(copy.past).toHaveLength(100)
  expect(browser.used).toBeLessThan(copy.workflow.length * 1.3)
})

test("a tab follows another, and two that change a draft at once make two", async () => {
  const { cluster, browser, tab } = await drawn("a")
  const other = await browser.open(tab.id)
  draw(other, "b")
  await pass(3000)
  expect([shown(tab), tab.id]).toEqual(["ab", other.id])
  draw(tab, "x")
  draw(other, "y")
  await pass(3000)
  expect([shown(tab), shown(other), other.surprise]).toEqual(["abx", "aby", "split"])
  expect(cluster.drawn).toEqual(["abx", "aby"])
})

test("a machine follows another, and two that have changed a draft make two", async () => {
  const { cluster, tab } = await drawn("a")
  const other = await new Browser(cluster).open(tab.id)
  draw(other, "b")
  await pass(3000)
  await look(tab)
  expect(shown(tab)).toBe("ab")
  cluster.trouble = "away"
  draw(tab, "x")
  draw(other, "y")
  await pass(60_000)
  cluster.trouble = undefined
  await pass(10_000)
  expect(cluster.drawn).toEqual(["abx", "aby"])
  expect(tab.id).not.toBe(other.id)
})

test("answers that are lost make no second draft", async () => {
  const { cluster, tab } = await drawn("a")
  cluster.trouble = "answers are lost"
  for (const id of "bc") await (draw(tab, id), pass(5000))
  cluster.trouble = undefined
  draw(tab, "d")
  await pass(10_000)
  expect(cluster.drawn).toEqual(["abcd"])
})

test("a discard reaches the cluster later, and other machines, but not what they have drawn since", async () => {
  const { cluster, tab } = await drawn("a")
  const [idle, busy] = [await new Browser(cluster).open(tab.id), await new Browser(cluster).open(tab.id)]
  cluster.trouble = "away"
  tab.end()
  await pass(1000)
  cluster.trouble = undefined
  await look(tab)
  expect([shown(tab), cluster.drawn]).toEqual(["", []])
  await look(idle)
  expect([idle.desk.shelf.heads(), idle.surprise]).toEqual([[], "ended"])
  draw(busy, "b")
  await pass(10_000)
  expect(cluster.drawn).toEqual(["ab"])
})

test("a cluster that was restored gets again what it had confirmed", async () => {
  const { cluster, tab } = await drawn("a")
  for (const backup of [new Map(cluster.rows), new Map()]) {
    draw(tab, "b" + backup.size)
    await pass(3000)
    cluster.rows = backup
    await look(tab)
    await pass(3000)
    expect(cluster.drawn).toEqual([shown(tab)])
  }
  expect(shown(tab)).toBe("ab1b0")
})

test("a full storage drops only what the cluster has, and then says so", async () => {
  const { cluster, browser, tab } = await drawn("")
  browser.room = 25_000
  draw(tab, "a", "x".repeat(10_000))
  await pass(3000)
  cluster.trouble = "away"
  const others = [await browser.open(), await browser.open(), await browser.open()]
  for (const other of others) (draw(other, "b", "x".repeat(10_000)), other.store())
  expect(others.map(({ id, desk }) => desk.shelf.isStored(id))).toEqual([true, true, false])
  expect(tab.desk.shelf.head(tab.id)).toBeUndefined()
  cluster.trouble = undefined
  draw(tab, "c")
  await pass(10_000)
  expect(cluster.drawn).toEqual(["ac", "b", "b", "b"])
})

test("past the cluster's bounds it is said, and seldom tried again", async () => {
  const { cluster, tab } = await drawn("")
  const { courier } = tab.desk
  cluster.trouble = "full"
  draw(tab, "a")
  await pass(3_600_000)
  expect([courier.trouble(tab.id), cluster.puts]).toEqual(["you have 100 drafts.", 7])
  const other = await new Browser(cluster).open()
  draw(other, "big", "ä".repeat(600_000))
  await pass(3000)
  expect(other.desk.courier.trouble(other.id)).toContain("up to 1 MiB")
  expect([other.desk.shelf.isStored(other.id), cluster.puts]).toEqual([true, 7])
})
