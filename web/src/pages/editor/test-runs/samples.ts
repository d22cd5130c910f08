/** Pinned values: they are saved with the drawing, under a key that the engine passes over. */

import type { Definition, Json } from "../../../api"
import { findNested } from "../../../files"
import { bytes } from "../../../format"
import { isStored } from "../../../json"
import { hasMasks } from "../../../masks/dataClasses"
import type { StepOutcome } from "./outcomes"

export type SampleValues = Record<string, Json>
type SampleKind = "inputs" | "results"

/** A draft may have 1 MiB, and holds the drawing and its way back too. */
export const PINNED_BYTES_MAX = 256 * 1024

const NONE: SampleValues = {}
const objectOrEmpty = (value: unknown): SampleValues =>
  typeof value === "object" && value !== null && !Array.isArray(value) ? (value as SampleValues) : NONE

export const pinnedValues = (definition: Definition, kind: SampleKind) =>
  objectOrEmpty(objectOrEmpty(definition._samples)[kind])

/** With these in the place of those that it had; what is empty leaves no key behind. */
export function withPinned(definition: Definition, kind: SampleKind, values: SampleValues): Definition {
  const { _samples, ...others } = definition
  const { [kind]: _, ...samples } = objectOrEmpty(_samples)
  if (Object.keys(values).length) samples[kind] = values
  return Object.keys(samples).length ? { ...others, _samples: samples } : others
}

/** Undefined takes the pin away. */
export function withPinnedResult(definition: Definition, step: string, value: Json | undefined): Definition {
  const { [step]: _, ...others } = pinnedValues(definition, "results")
  return withPinned(definition, "results", value === undefined ? others : { ...others, [step]: value })
}

/** Why the result of a run stays out of the drawing, where nothing is sealed; empty if it need not. */
export function pinPrivacyError({ value, run }: StepOutcome): string {
  if (run.isOpened) return "Nothing is pinned while masked values are shown: Hide them first."
  return hasMasks(value)
    ? "This result has a class, and everybody reads what is pinned: type a made-up one."
    : ""
}

/** Why a value cannot be saved with a drawing; empty if it can. */
export function pinSizeError(value: Json | undefined): string {
  if (value === undefined) return ""
  const size = new Blob([JSON.stringify(value)]).size
  if (size <= PINNED_BYTES_MAX && !findNested(value, isStored, 1).length) return ""
  const reason = size > PINNED_BYTES_MAX ? `It has ${bytes(size)}` : "It lies in the store of big values"
  return `${reason}, and a pinned value may have ${bytes(PINNED_BYTES_MAX)}: pin a part of it.`
}
