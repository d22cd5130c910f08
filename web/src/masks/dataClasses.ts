/** A shared cache of the tenant's data classes, loaded when some text first looks like a mask. */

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

/** Undefined until loaded. Users who can only respond to approvals are not permitted to load them. */
let known: DataClass[] | undefined
let hasLoadFailed = false
let last = { at: 0, request: Promise.resolve() }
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
  if (isDue || Date.now() - last.at > FRESH_MS) last = { at: Date.now(), request: load() }
  return last.request
}

function subscribe(listener: () => void) {
  listeners.add(listener)
  return () => void listeners.delete(listener)
}

/** Return the names of the data classes, and re-render when they are reloaded. */
export function useDataClasses(isEnabled = true): string[] {
  useSyncExternalStore(subscribe, () => (isEnabled ? version : -1))
  useEffect(() => void (isEnabled && loadDataClasses()), [isEnabled])
  return known?.map(({ name }) => name) ?? BUILT_IN
}

export const classNamed = (name: string) => known?.find((one) => one.name === name)

export const isClass = (name: string) =>
  known ? !!classNamed(name) : hasLoadFailed || BUILT_IN.includes(name)

/** Return whether the user can reveal a mask. Unknown data classes are assumed to be readable. */
export const mayReveal = ({ classes, why }: Mask) =>
  !why && classes.every((name) => classNamed(name)?.may_read ?? true)

export const hasMasks = (value: Json | undefined) => maskedParts(value, isClass).length > 0

/** Throw if a value about to be submitted still contains a mask that its form was prefilled with. */
export function checkUnmasked(sent: Json | undefined, filledWith: Json | undefined) {
  const masks = new Set(maskedParts(filledWith, isClass).map(([, mask]) => mask))
  const left = maskedParts(sent, isClass).filter(([, mask]) => masks.has(mask))
  if (!left.length) return
  const named = left.slice(0, 5).map((each) => each.join(" ").trim())
  throw new Error(
    `Nothing was sent, because these values are masked: ${named.join(", ")}. Enter the real values, or close this dialog and click Show values first (requires permission).`,
  )
}
