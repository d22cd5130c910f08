/** How one page reads what may be marked. Each answer with an opened value costs a record, so pages poll with masks even
 * after *Show*, and ask for values only when a new mask has come. These are in memory only, and go with the reader. */

import { ask, type Asking, type Json, sent } from "../api"
import { fromJson } from "../json"
import { isClass, learnClasses, mayOpen } from "./classes"
import { mapped, type Mask, masksIn, mayHaveMasks } from "./masks"

/** By place: what was there in place of which text. */
type Opened = Map<string, { masked: string; value: Json }>

export class Reader {
  private readonly opened = new Map<string, Opened>()

  /** `reason`: as in `Asking`. */
  constructor(
    readonly reason?: string,
    private readonly onMasks: (masks: Mask[]) => void = () => {},
  ) {}

  get isOpen() {
    return this.reason !== undefined
  }

  /** Tells the page of the masks in a text, and gives them. */
  async note(text: string): Promise<Mask[]> {
    if (!mayHaveMasks(text)) return []
    await learnClasses()
    const masks = masksIn(text, isClass)
    this.onMasks(masks)
    return masks
  }

  /** With masks, also after *Show*. */
  async masked<T>(path: string, signal?: AbortSignal): Promise<T> {
    return (await this.answer(path, { signal })).value as T
  }

  /** `ticking`: what is left out of the JSON after *Show*, as it would make a text with a mask new at each poll. */
  readonly get = async <T>(path: string, signal?: AbortSignal, ticking?: RegExp): Promise<T> => {
    const { value, masks } = await this.answer(path, { signal }, ticking)
    if (!this.isOpen || !masks.some(mayOpen)) return value as T
    const wanted = new Map<string, string>()
    mapped(value, (part, place) => {
      if (typeof part === "string" && masksIn(part, isClass).some(mayOpen)) wanted.set(place, part)
      return undefined
    })
    const atOnce = path.replace(/&wait_s=[\d.]+/, "")
    const key = atOnce.replace(/&since=[^&]+/, "") // of a list of the last hour, which moves on
    let opened: Opened = this.opened.get(key) ?? new Map()
    if ([...wanted].some(([place, masked]) => opened.get(place)?.masked !== masked)) {
      const whole = (await this.answer(atOnce, { signal, reason: this.reason }, ticking)).value
      opened = new Map()
      mapped(whole, (part, place) => {
        if (!wanted.has(place)) return undefined
        opened.set(place, { masked: wanted.get(place)!, value: part })
        return null
      })
      this.opened.set(key, opened)
      return whole as T
    }
    return mapped(value, (_, place) => (wanted.has(place) ? opened.get(place)!.value : undefined)) as T
  }

  /** Of a question that has a body. Nothing polls these, so after *Show* values are asked for at once. */
  async post<T>(path: string, body: unknown, signal?: AbortSignal): Promise<T> {
    return (await this.answer(path, { ...sent(body), signal, reason: this.reason })).value as T
  }

  private async answer(path: string, asking: Asking, ticking?: RegExp) {
    const whole = await (await ask(path, asking)).text()
    const text = ticking && this.isOpen ? whole.replace(ticking, "") : whole
    return { value: fromJson(text), masks: await this.note(text) }
  }
}
