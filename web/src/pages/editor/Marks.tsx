/** `class` and `subject`: of inputs, of steps and of the workflow. */

import { useState } from "react"
import type { Json, WorkflowNode } from "../../api"
import { useClasses } from "../../masks/classes"
import { Fold } from "../../parts/basics"
import { SomeOf } from "../../parts/ChoiceFields"
import { namesOf } from "../../parts/markChanges"
import { TextArea } from "../../parts/TextArea"

type Mark = string | string[] | undefined

const NONE = "none"
const markOf = (names: string[]): Mark => (names.length > 1 ? names : names[0])

interface MarkProps {
  value: unknown
  onChange: (mark: Mark) => void
  hint: string
}

/** `none` stands alone. */
export function ClassField({ value, onChange, hint }: MarkProps) {
  const names = namesOf(value)
  const choose = (next: Json | undefined) => {
    const chosen = namesOf(next)
    const letsGo = chosen.includes(NONE) && !names.includes(NONE)
    onChange(letsGo ? NONE : markOf(chosen.filter((name) => name !== NONE)))
  }
  return (
    <SomeOf
      label="Class"
      choices={[...new Set([...useClasses(), NONE, ...names])]}
      value={names}
      onChange={choose}
      hint={names.includes(NONE) ? "Everybody reads it, and it is never erased." : hint}
    />
  )
}

export function SubjectField({ value, onChange, hint, example }: MarkProps & { example: string }) {
  const [typed, setTyped] = useState<{ text: string; mark: Mark }>()
  const written = namesOf(value).map((one) => one.replace(/\s*\n\s*/g, " "))
  return (
    <TextArea
      label="Subject"
      text={typed && typed.mark === value ? typed.text : written.join("\n")}
      placeholder={example}
      hint={`${hint} One expression in each line.`}
      onText={(text) => {
        const mark = markOf(text.split("\n").flatMap((line) => line.trim() || []))
        setTyped({ text, mark })
        onChange(mark)
      }}
    />
  )
}

function withMark<T extends object>(holder: T, key: string, mark: Mark): T {
  const { [key]: _, ...others } = holder as Record<string, unknown>
  return mark === undefined ? (others as T) : { ...holder, [key]: mark }
}

export function StepMarks({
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
    <Fold title="Data about people" open={!!(node.class ?? subject)}>
      <ClassField
        value={node.class}
        onChange={(mark) => onChange(withMark(node, "class", mark))}
        hint="Of what it brings in. Its result also has the classes of what it reads."
      />
      {(isLoop || subject !== undefined) && (
        <SubjectField
          value={subject}
          example="item.email"
          hint="Whom each item is about."
          onChange={(mark) =>
            onChange(
              isInData
                ? { ...node, data: withMark(node.data!, "subject", mark) }
                : withMark(node, "subject", mark),
            )
          }
        />
      )}
    </Fold>
  )
}
