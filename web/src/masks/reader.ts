/**
 * Fetches a page's data that may contain classified values.
 *
 * The node records every response that reveals a value. Pages therefore poll for masked data even after Show, and
 * request the real values only when a new mask appears. Revealed values exist only in the reader's memory.
 */

import { apiFetch, type RequestOptions, type Json, jsonPostInit } from "../api"
import { fromJson } from "../json"
import { isClass, loadDataClasses, mayReveal } from "./dataClasses"
import { mapResponse, type Mask, masksIn, mayHaveMasks } from "./masks"

/** Revealed values with the masked text that they replace, keyed by their stable path. */
type RevealedValues = Map<string, { masked: string; value: Json }>

export class MaskedDataReader {
  private readonly opened = new Map<string, RevealedValues>()

  /** See `RequestOptions` for the meaning of `reason`. */
  constructor(
    readonly reason?: string,
    private readonly onMasks: (masks: Mask[]) => void = () => {},
  ) {}

  get isOpen() {
    return this.reason !== undefined
  }

  /** Find the masks in a text, report them to the page, and return them. */
  async note(text: string): Promise<Mask[]> {
    if (!mayHaveMasks(text)) return []
    await loadDataClasses()
    const masks = masksIn(text, isClass)
    this.onMasks(masks)
    return masks
  }

  /** Fetch masked data, even after Show. */
  async masked<T>(path: string, signal?: AbortSignal): Promise<T> {
    return (await this.fetchMasked(path, { signal })).value as T
  }

  /**
   * Fetch data, with its values revealed after Show.
   *
   * After Show, matches of `volatilePattern` are removed from the JSON, because they would make a masked text look
   * new on every poll.
   */
  readonly get = async <T>(path: string, signal?: AbortSignal, volatilePattern?: RegExp): Promise<T> => {
    const { value, masks } = await this.fetchMasked(path, { signal }, volatilePattern)
    if (!this.isOpen || !masks.some(mayReveal)) return value as T
    const revealable = new Map<string, string>()
    mapResponse(value, (part, stablePath) => {
      if (typeof part === "string" && masksIn(part, isClass).some(mayReveal)) revealable.set(stablePath, part)
      return undefined
    })
    const pathWithoutWait = path.replace(/&wait_s=[\d.]+/, "")
    const key = pathWithoutWait.replace(/&since=[^&]+/, "") // `since` keeps changing in a sliding time window.
    let opened: RevealedValues = this.opened.get(key) ?? new Map()
    if ([...revealable].some(([stablePath, masked]) => opened.get(stablePath)?.masked !== masked)) {
      const whole = (
        await this.fetchMasked(pathWithoutWait, { signal, reason: this.reason }, volatilePattern)
      ).value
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

  /** Send a query that has a body. These are not polled, so after Show the real values are requested directly. */
  async post<T>(path: string, body: unknown, signal?: AbortSignal): Promise<T> {
    return (await this.fetchMasked(path, { ...jsonPostInit(body), signal, reason: this.reason })).value as T
  }

  private async fetchMasked(path: string, options: RequestOptions, volatilePattern?: RegExp) {
    const whole = await (await apiFetch(path, options)).text()
    const text = volatilePattern && this.isOpen ? whole.replace(volatilePattern, "") : whole
    return { value: fromJson(text), masks: await this.note(text) }
  }
}
