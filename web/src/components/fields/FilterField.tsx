/** An input for a list filter, which is applied on Enter or on blur. */

interface FilterFieldProps {
  name: string
  value: string | null
  hint: string
  /** The ID of a `datalist` with suggestions. */
  list?: string
  onSet: (name: string, value: string) => void
}

export function FilterField({ name, value, hint, list, onSet }: FilterFieldProps) {
  return (
    <input
      key={value}
      data-filter=""
      type="search"
      list={list}
      placeholder={hint}
      aria-label={hint}
      defaultValue={value ?? ""}
      onKeyDown={(event) => event.key === "Enter" && onSet(name, event.currentTarget.value.trim())}
      onBlur={(event) =>
        event.target.value.trim() !== (value ?? "") && onSet(name, event.target.value.trim())
      }
    />
  )
}
