/** What the node says of its types of steps (`GET /v1/step-types`). */

import type { Json, WorkflowNode } from "../../../api"
import type { Schema } from "../fields/SchemaForm"

interface StepTypeDoc {
  does: string
  outside: string
  /** Null where the step's data names them. */
  ports: string[] | null
  begins: Record<string, Json>
  example: Record<string, Json>
  /** Of the example. A step in Python has what its docstring `returns` instead. */
  outcome?: { given: Json[]; when: string; gives: Json; has_more: boolean }
  returns?: string
}

export interface StepType extends StepTypeDoc {
  name: string
  effect: string
  levels: number[]
  user?: boolean
  package?: string
  version?: string
  /** Of a step in Python. */
  result?: Schema
  group: string
  rank: number
  /** What people look for it by, the likeliest first. */
  words: string[]
  level1?: Partial<StepTypeDoc>
}

/** Those that this level of the language has, as they are there, in the order to offer them in. */
export const typesForLanguage = (all: StepType[], level: number): StepType[] =>
  all
    .filter(({ levels }) => levels.includes(level))
    .map((type) => (level === 1 ? { ...type, ...type.level1 } : type))
    .sort((a, b) => a.rank - b.rank || (a.package ?? "").localeCompare(b.package ?? ""))

export const typeNamed = (types: StepType[], name: Json | undefined) =>
  types.find((type) => type.name === name)

/** Of a task, the one that it calls. */
export const typeOfStep = (types: StepType[], { type, data }: WorkflowNode) =>
  typeNamed(types, type === "task" ? data?.step : type)

/** The data of a new step: something that works, where the type has such a thing. */
export const initialDataOf = (types: StepType[], name: string) => typeNamed(types, name)?.begins ?? {}
