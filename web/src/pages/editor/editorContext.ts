/** What all parts of the editor know of the drawing, and how they change it. */

import { createContext, use } from "react"
import type { Definition } from "../../api"
import type { ValidationIssue, ValidationResult } from "../../components/useValidation"
import type { Drawing } from "./drawing"
import type { FunctionDoc } from "./fields/completion"
import type { Schema } from "./fields/SchemaForm"
import type { StepType } from "./steps/catalogue"
import type { EditHistory } from "./editHistory"

/** Where the values beside the steps come from, after those that are pinned. */
export interface SampleSource {
  /** The newest first: the trials since the last run, and that. */
  execution?: string[]
  /** In a loop: the number of the element. */
  item?: number
  /** Another one whenever the execution has got further: values are asked for again. */
  progress: string
}

export interface EditorState {
  story: EditHistory
  drawing: Drawing
  definition: Definition
  level: 1 | 2
  /** Those of this level. */
  types: StepType[]
  /** Of expressions at level 2. */
  functions: FunctionDoc[]
  schemas: Record<string, Schema>
  verdict: ValidationResult | undefined
  source: SampleSource
  /** A step on the way back; changes under one `name` that follow each other are one. */
  change: (name: string, next: (before: Drawing) => Drawing, doubts?: ValidationIssue[]) => void
  /** The drawing as it is stays a step of the way back, whatever the name of the next change. */
  settle: () => void
  /** What is no step on the way back: choosing, and the moments of a drag. */
  setDrawing: (next: (before: Drawing) => Drawing) => void
  choose: (step: string) => void
  undo: () => void
  redo: () => void
}

export const EditorContext = createContext<EditorState | null>(null)

export const useEditor = () => use(EditorContext)!
