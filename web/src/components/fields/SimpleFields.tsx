/** Text, select and checkbox fields, each with a hint or an error message. */

import { type InputHTMLAttributes, type ReactNode, useId } from "react"
import { renderInlineCode } from "../inlineCode"

export interface TextFieldProps extends Omit<InputHTMLAttributes<HTMLInputElement>, "value" | "onChange"> {
  label: string
  value: string
  onText: (text: string) => void
  hint?: ReactNode
  problem?: string
  options?: string[]
}

export function TextField({ label, value, onText, hint, problem, options, ...input }: TextFieldProps) {
  const id = useId()
  return (
    <div className="field">
      <label htmlFor={id}>{label}</label>
      <input
        autoComplete="off"
        spellCheck={false}
        {...input}
        id={id}
        list={options && `${id}-options`}
        value={value}
        aria-invalid={!!problem}
        aria-describedby={`${id}-hint`}
        onChange={({ target }) => onText(target.value)}
      />
      {options && (
        <datalist id={`${id}-options`}>
          {options.map((option) => (
            <option key={option} value={option} />
          ))}
        </datalist>
      )}
      <small id={`${id}-hint`} className={problem ? "bad" : ""}>
        {problem ? renderInlineCode(problem) : hint}
      </small>
    </div>
  )
}

export interface SelectFieldProps {
  label: string
  value: string
  onText: (value: string) => void
  options: [value: string, title: string][]
  hint?: ReactNode
  problem?: string
  required?: boolean
}

export function SelectField({ label, value, onText, options, hint, problem, required }: SelectFieldProps) {
  const id = useId()
  return (
    <div className="field">
      <label htmlFor={id}>{label}</label>
      <select
        id={id}
        required={required}
        value={value}
        aria-invalid={!!problem}
        aria-describedby={`${id}-hint`}
        onChange={({ target }) => onText(target.value)}
      >
        {!options.some(([known]) => known === value) && <option value={value}>{value}</option>}
        {options.map(([option, title]) => (
          <option key={option} value={option}>
            {title}
          </option>
        ))}
      </select>
      <small id={`${id}-hint`} className={problem ? "bad" : ""}>
        {problem ? renderInlineCode(problem) : hint}
      </small>
    </div>
  )
}

interface CheckFieldProps {
  label: ReactNode
  value: boolean
  onChange: (value: boolean) => void
  hint?: ReactNode
  required?: boolean
}

export function CheckField({ label, value, onChange, hint, required }: CheckFieldProps) {
  return (
    <div className="field">
      <label>
        <input
          type="checkbox"
          required={required}
          checked={value}
          onChange={({ target }) => onChange(target.checked)}
        />{" "}
        {label}
      </label>
      <small>{hint}</small>
    </div>
  )
}
