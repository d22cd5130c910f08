/** The tenant's classes of data. They are asked for once something looks like a mask, for all who show one. */

import { useEffect, useSyncExternalStore } from "react"
import { get, type Json, type Problem } from "../api"
import { type Mask, maskedParts } from "./masks"

export interface DataClass {
  name: string
  about: string
  keep_s: number | null
  needs_reason: boolean
  built_in: boolean
  may_read: boolean
}

export const BUILT_IN = ["personal", "payment", "health"]
const FRESH_MS = 10_000

/** Undefined while the node has not told them: who may only answer a question is never told. */
let known: DataClass[] | undefined
let hasLoadFailed = false
let last = { at: 0, asked: Promise.resolve() }
let version = 0
const listeners = new Set<() => void>()

async function load() {
  try {
    known = (await get<{ items: DataClass[] }>("/v1/data/classes")).items
  } catch (error) {
    hasLoadFailed = true
    if (!(error as Problem).isPassing) known = undefined
  }
  version++
  for (const listener of listeners) listener()
}

export function loadDataClasses({ isDue = false } = {}) {
  if (isDue || Date.now() - last.at > FRESH_MS) last = { at: Date.now(), asked: load() }
  return last.asked
}

function subscribe(listener: () => void) {
  listeners.add(listener)
  return () => void listeners.delete(listener)
}

/** Their names. Draws again when there is news of them. */
export function useDataClasses(isEnabled = true): string[] {
  useSyncExternalStore(subscribe, () => (isEnabled ? version : -1))
  useEffect(() => void (isEnabled && loadDataClasses()), [isEnabled])
  return known?.map(({ name }) => name) ?? BUILT_IN
}

export const classNamed = (name: string) => known?.find((one) => one.name === name)

export const isClass = (name: string) =>
  known ? !!classNamed(name) : hasLoadFailed || BUILT_IN.includes(name)

/** Where it is not known, it is worth a try. */
export const mayReveal = ({ classes, why }: Mask) =>
  !why && classes.every((name) => classNamed(name)?.may_read ?? true)

export const hasMasks = (value: Json | undefined) => maskedParts(value, isClass).length > 0

/** Throws where a value that is to be sent still has a mask that its form was filled with. */
export function checkUnmasked(sent: Json | undefined, filledWith: Json | undefined) {
  const masks = new Set(maskedParts(filledWith, isClass).map(([, mask]) => mask))
  const left = maskedParts(sent, isClass).filter(([, mask]) => masks.has(mask))
  if (!left.length) return
  const named = left.slice(0, 5).map((each) => each.join(" ").trim())
  throw new Error(
    `Nothing was sent, as a mask is not the value: ${named.join(", ")}. Type values in their place, or close this and use Show first, if you may.`,
  )
}
