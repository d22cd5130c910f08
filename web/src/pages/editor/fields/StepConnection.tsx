/** The connection of a step. That of an `http` step may be a template, too. */

import { useState } from "react"
import type { Json } from "../../../api"
import { ConnectionField } from "../../../connections/ConnectionField"
import { textOf } from "../../../json"
import { isTemplate } from "./typed"
import { type About, Written } from "./Written"

interface StepConnectionProps extends About {
  type: string
  isRequired: boolean
  hasTemplates: boolean
  value: Json | undefined
  onChange: (value: Json | undefined) => void
}

export function StepConnection({
  type,
  isRequired,
  hasTemplates,
  value,
  onChange,
  ...about
}: StepConnectionProps) {
  const [isWanted, setWanted] = useState(false)
  const isWritten = hasTemplates && (isWanted || isTemplate(value))
  const turn = () => {
    setWanted(!isWritten)
    if (isTemplate(value)) onChange(undefined)
  }
  const tools = hasTemplates && (
    <button type="button" className="link" onClick={turn}>
      {isWritten ? "From the list" : "Write it"}
    </button>
  )
  if (!isWritten)
    return (
      <ConnectionField
        {...about}
        {...{ type, tools, onChange }}
        required={isRequired}
        value={textOf(value)}
      />
    )
  const onText = (text: string) => {
    setWanted(true)
    onChange(text || undefined)
  }
  return (
    <Written
      {...about}
      {...{ tools, onText }}
      text={textOf(value)}
      syntax="template"
      isLine
      hasFocus={isWanted}
    />
  )
}
