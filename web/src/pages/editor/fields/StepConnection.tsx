/** The connection field of a step. For an `http` step, it also accepts a template. */

import { useState } from "react"
import type { Json } from "../../../api"
import { ConnectionField } from "../../../connections/ConnectionField"
import { textOf } from "../../../json"
import { isTemplate } from "./fieldValues"
import { type CommonFieldProps, ExpressionField } from "./ExpressionField"

interface StepConnectionProps extends CommonFieldProps {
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
  ...common
}: StepConnectionProps) {
  const [prefersTemplate, setPrefersTemplate] = useState(false)
  const isTemplateMode = hasTemplates && (prefersTemplate || isTemplate(value))
  const toggleMode = () => {
    setPrefersTemplate(!isTemplateMode)
    if (isTemplate(value)) onChange(undefined)
  }
  const tools = hasTemplates && (
    <button type="button" className="link" onClick={toggleMode}>
      {isTemplateMode ? "Select from list" : "Use template"}
    </button>
  )
  if (!isTemplateMode)
    return (
      <ConnectionField
        {...common}
        {...{ type, tools, onChange }}
        required={isRequired}
        value={textOf(value)}
      />
    )
  const onText = (text: string) => {
    setPrefersTemplate(true)
    onChange(text || undefined)
  }
  return (
    <ExpressionField
      {...common}
      {...{ tools, onText }}
      text={textOf(value)}
      syntax="template"
      isLine
      hasFocus={prefersTemplate}
    />
  )
}
