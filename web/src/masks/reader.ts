/** How one page reads what may be marked. Each answer with an opened value costs a record, so pages poll with masks even
 * after *Show*, and ask for values only when a new mask has come. These are in memory only, and go with the reader. */

import { apiFetch, type RequestOptions, type Json, jsonPostInit } from "../api"
import { fromJson } from "../json"
import { isClass, loadDataClasses, mayReveal } from "./dataClasses"
import { mapResponse, type Mask, masksIn, mayHaveMasks } from "./masks"

/** By place: what was there in place of which text. */
type RevealedValues = Map<string, { masked: string; value: Json }>

export class MaskedDataReader {
  private readonly opened = new Map<string, RevealedValues>()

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
    await loadDataClasses()
    const masks = masksIn(text, isClass)
    this.onMasks(masks)
    return masks
  }

  /** With masks, also after *Show*. */
  async masked<T>(path: string, signal?: AbortSignal): Promise<T> {
    return (await this.answer(path, { signal })).value as T
  }

  /** `ticking`: what is left out of the JSON after *Show*, as it would make a text with a mask new at each poll. */
  readonly get = async <T>(path: string, signal?: AbortSignal, volatilePattern?: RegExp): Promise<T> => {
    const { value, masks } = await this.answer(path, { signal }, volatilePattern)
    if (!this.isOpen || !masks.some(mayReveal)) return value as T
    const revealable = new Map<string, string>()
    mapResponse(value, (part, stablePath) => {
      if (typeof part === "string" && masksIn(part, isClass).some(mayReveal)) revealable.set(stablePath, part)
      return undefined
    })
    const pathWithoutWait = path.replace(/&wait_s=[\d.]+/, "")
    const key = pathWithoutWait.replace(/&since=[^&]+/, "") // of a list of the last hour, which moves on
    let opened: RevealedValues = this.opened.get(key) ?? new Map()
    if ([...revealable].some(([stablePath, masked]) => opened.get(stablePath)?.masked !== masked)) {
      const whole = (await this.answer(pathWithoutWait, { signal, reason: this.reason }, volatilePattern))
        .value
      opened = new Map()
      mapResponse(whole, (part, stablePath) => {
        if (!revealable.has(stablePath)) return undefined
        opened.set(stablePath, { masked: revealable.get(stablePath)!, value: part })
        return null
      })
      this.opened.set(key, opened)
      return whole as T
    }
    return mapResponse(value, (_, stablePath) =>
      revealable.has(stablePath) ? opened.get(stablePath)!.value : undefined,
    ) as T
  }

  /** Of a question that has a body. Nothing polls these, so after *Show* values are asked for at once. */
  async post<T>(path: string, body: unknown, signal?: AbortSignal): Promise<T> {
    return (await this.answer(path, { ...jsonPostInit(body), signal, reason: this.reason })).value as T
  }

  private async answer(path: string, options: RequestOptions, volatilePattern?: RegExp) {
    const whole = await (await apiFetch(path, options)).text()
    const text = volatilePattern && this.isOpen ? whole.replace(volatilePattern, "") : whole
    return { value: fromJson(text), masks: await this.note(text) }
  }
}
