/** Finds the differences between the steps, loop iterations and calls of two executions. */

import type { Json, StepStatus } from "../../../api"
import { memberOf } from "../../../components/valueTrace"
import { isFile, isLongNumber, isStored } from "../../../json"

/** The outcome of a step in one iteration, or of one call. */
export interface Outcome {
  name: string
  status: StepStatus
  took: number | null
  arguments?: Json
  error?: string
  result?: Json
  /** Whether the step has a result that could not be loaded. */
  isUnknown?: boolean
}

/** The outcomes of an execution, by a key that matches those of another execution. */
export type Outcomes = Map<string, Outcome>

type Pair<T> = [T | undefined, T | undefined]

export interface ComparedRow {
  key: string
  outcomes: Pair<Outcome>
  /** The values to show, which are the parts that differ if any do, and the expression that names them. */
  values: Pair<Json>
  field: string
  isSame: boolean
  isMasked: boolean
  isUnknown: boolean
}

const isContainer = (value: Json | undefined): value is Record<string, Json> =>
  typeof value === "object" && value !== null && !isLongNumber(value) && !isFile(value) && !isStored(value)

/** Return the first part in which two values differ. The order of fields is ignored, and so are masked parts. */
function firstDifference(
  field: string,
  [left, right]: Pair<Json>,
  hasMasks: (value: Json | undefined) => boolean,
): Pick<ComparedRow, "field" | "values"> | undefined {
  if (!isContainer(left) || !isContainer(right) || Array.isArray(left) !== Array.isArray(right)) {
    const isMasked = [left, right].some((value) => typeof value === "string" && hasMasks(value))
    return isMasked || JSON.stringify(left) === JSON.stringify(right)
      ? undefined
      : { field, values: [left, right] }
  }
  const [ours, theirs] = [new Map(Object.entries(left)), new Map(Object.entries(right))]
  for (const name of new Set([...ours.keys(), ...theirs.keys()])) {
    const inner = Array.isArray(left) ? `${field}[${name}]` : memberOf(field, name)
    const found = firstDifference(inner, [ours.get(name), theirs.get(name)], hasMasks)
    if (found) return found
  }
  return undefined
}

/** Return a row for each step, iteration and call that either execution has. */
export function compareOutcomes(
  ours: Outcomes,
  theirs: Outcomes,
  hasMasks: (value: Json | undefined) => boolean,
): ComparedRow[] {
  return [...new Set([...ours.keys(), ...theirs.keys()])].map((key) => {
    const [a, b] = [ours.get(key), theirs.get(key)]
    const isUnknown = !!(a?.isUnknown || b?.isUnknown)
    const differenceIn = (field: "arguments" | "result" | "error") =>
      firstDifference(field, [a?.[field], b?.[field]], hasMasks)
    const hasSameStatus = a?.status === b?.status
    const difference = hasSameStatus
      ? ((isUnknown ? undefined : differenceIn("result")) ??
        differenceIn("error") ??
        differenceIn("arguments"))
      : undefined
    return {
      key,
      outcomes: [a, b],
      ...(difference ?? { field: "", values: [a?.error ?? a?.result, b?.error ?? b?.result] }),
      isSame: hasSameStatus && !difference,
      isMasked: [a, b].some((one) => [one?.result, one?.arguments, one?.error].some(hasMasks)),
      isUnknown: isUnknown && hasSameStatus,
    }
  })
}
