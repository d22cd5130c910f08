/** Fields for the data classification (`class` and `subject`) of inputs, steps and the workflow. */

import { useState } from "react"
import type { Json, WorkflowNode } from "../../api"
import { useDataClasses } from "../../masks/dataClasses"
import { Collapsible } from "../../components/basics"
import { MultiChoiceField } from "../../components/fields/ChoiceFields"
import { namesOf } from "../../components/diff/classificationDiff"
import { TextArea } from "../../components/fields/TextArea"

type ClassificationValue = string | string[] | undefined

const NONE = "none"
const toClassificationValue = (names: string[]): ClassificationValue => (names.length > 1 ? names : names[0])

interface ClassificationFieldProps {
  value: unknown
  onChange: (mark: ClassificationValue) => void
  hint: string
}

/** A multi-select for data classes. `none` cannot be combined with another class. */
export function DataClassField({ value, onChange, hint }: ClassificationFieldProps) {
  const names = namesOf(value)
  const choose = (next: Json | undefined) => {
    const chosen = namesOf(next)
    const selectsNone = chosen.includes(NONE) && !names.includes(NONE)
    onChange(selectsNone ? NONE : toClassificationValue(chosen.filter((name) => name !== NONE)))
  }
  return (
    <MultiChoiceField
      label="Data class"
      choices={[...new Set([...useDataClasses(), NONE, ...names])]}
      value={names}
      onChange={choose}
      hint={names.includes(NONE) ? "The value is never masked or erased." : hint}
    />
  )
}

export function SubjectField({
  value,
  onChange,
  hint,
  example,
}: ClassificationFieldProps & { example: string }) {
  const [typed, setTyped] = useState<{ text: string; mark: ClassificationValue }>()
  const written = namesOf(value).map((one) => one.replace(/\s*\n\s*/g, " "))
  return (
    <TextArea
      label="Data subject"
      text={typed && typed.mark === value ? typed.text : written.join("\n")}
      placeholder={example}
      hint={`${hint} Enter one expression per line.`}
      onText={(text) => {
        const mark = toClassificationValue(text.split("\n").flatMap((line) => line.trim() || []))
        setTyped({ text, mark })
        onChange(mark)
      }}
    />
  )
}

function withClassification<T extends object>(holder: T, key: string, mark: ClassificationValue): T {
  const { [key]: _, ...others } = holder as Record<string, unknown>
  return mark === undefined ? (others as T) : { ...holder, [key]: mark }
}

export function StepClassification({
  node,
  onChange,
}: {
  node: WorkflowNode
  onChange: (node: WorkflowNode) => void
}) {
  const isLoop = node.type === "for_each"
  const isInData = isLoop && node.data?.subject !== undefined
  const subject = isInData ? node.data!.subject : node.subject
  return (
    <Collapsible title="Personal data" open={!!(node.class ?? subject)}>
      <DataClassField
        value={node.class}
        onChange={(mark) => onChange(withClassification(node, "class", mark))}
        hint="Classifies the data that this step fetches. Its output also inherits the classes of the values that it reads."
      />
      {(isLoop || subject !== undefined) && (
        <SubjectField
          value={subject}
          example="item.email"
          hint="Identifies the person that each item is about."
          onChange={(mark) =>
            onChange(
              isInData
                ? { ...node, data: withClassification(node.data!, "subject", mark) }
                : withClassification(node, "subject", mark),
            )
          }
        />
      )}
    </Collapsible>
  )
}
