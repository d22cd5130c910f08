/** Pinned sample data. It is saved in the definition under `_samples`, which the engine ignores. */

import type { Definition, Json } from "../../../api"
import { findNested } from "../../../files"
import { bytes } from "../../../format"
import { isStored } from "../../../json"
import { hasMasks } from "../../../masks/dataClasses"
import type { HttpRequest } from "../../../triggers/webhooks/types"
import type { StepOutcome } from "./outcomes"

export type SampleValues = Record<string, Json>
type SampleKind = "inputs" | "results" | "webhook"

/** The size limit of one pinned value. A draft's 1 MiB must also hold the workflow and its undo history. */
export const PINNED_BYTES_MAX = 256 * 1024

const NONE: SampleValues = {}
const objectOrEmpty = (value: unknown): SampleValues =>
  typeof value === "object" && value !== null && !Array.isArray(value) ? (value as SampleValues) : NONE

export const pinnedValues = (definition: Definition, kind: SampleKind) =>
  objectOrEmpty(objectOrEmpty(definition._samples)[kind])

/** Replace the pinned values of one kind. Empty groups are removed. */
export function withPinned(definition: Definition, kind: SampleKind, values: SampleValues): Definition {
  const { _samples, ...others } = definition
  const { [kind]: _, ...samples } = objectOrEmpty(_samples)
  if (Object.keys(values).length) samples[kind] = values
  return Object.keys(samples).length ? { ...others, _samples: samples } : others
}

/** Return the captured webhook request. The node computes the inputs of each test run from it. */
export const capturedRequest = (definition: Definition) =>
  pinnedValues(definition, "webhook").request as unknown as HttpRequest | undefined

/** Replace the pinned inputs and the captured request with a new request. */
export const withCapturedRequest = (definition: Definition, request: HttpRequest) =>
  withPinned(withPinned(definition, "inputs", {}), "webhook", { request: { ...request } })

/** Replace the pinned inputs and the captured request with new inputs. */
export const withPinnedInputs = (definition: Definition, inputs: SampleValues) =>
  withPinned(withPinned(definition, "webhook", {}), "inputs", inputs)

/** Pin the result of a step, or unpin it if `value` is undefined. */
export function withPinnedResult(definition: Definition, step: string, value: Json | undefined): Definition {
  const { [step]: _, ...others } = pinnedValues(definition, "results")
  return withPinned(definition, "results", value === undefined ? others : { ...others, [step]: value })
}

/** Return an error message if a result may be classified, or else an empty string. Pinned data is not encrypted. */
export function pinPrivacyError({ value, run }: StepOutcome): string {
  if (run.isOpened) return "You cannot pin output while personal data is revealed. Hide it first."
  return hasMasks(value)
    ? "This output contains classified data, and pinned data is not masked. Use mock output instead."
    : ""
}

/** Return an error message if a value is too large to pin, or else an empty string. */
export function pinSizeError(value: Json | undefined): string {
  if (value === undefined) return ""
  const size = new Blob([JSON.stringify(value)]).size
  if (size <= PINNED_BYTES_MAX && !findNested(value, isStored, 1).length) return ""
  const reason =
    size > PINNED_BYTES_MAX ? `This value is ${bytes(size)}` : "This value is stored as a large payload"
  return `${reason}. Pinned values are limited to ${bytes(PINNED_BYTES_MAX)}, so pin only part of it.`
}
