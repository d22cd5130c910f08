/** The properties panel of the selected note. */

import { useId, useState } from "react"
import { count } from "../../../format"
import { useEditor } from "../editorContext"
import { Panel } from "../Panel"
import { type Note, NOTE_SIZE_LIMITS, NOTE_CHARS_MAX, withNote } from "./notes"

export function NoteForm({ note, onRemove }: { note: Note; onRemove: () => void }) {
  const { change } = useEditor()
  const set = (changes: Partial<Note>) =>
    change(`note ${note.id}`, (before) => withNote(before, note.id, changes))
  return (
    <Panel title="Note" onRemove={onRemove}>
      <div className="field">
        <label htmlFor="note-text">Text</label>
        <textarea
          id="note-text"
          maxLength={NOTE_CHARS_MAX}
          value={note.text}
          onChange={({ target }) => set({ text: target.value })}
        />
        <small role="status">
          {note.text.length >= NOTE_CHARS_MAX
            ? `A note can have at most ${count(NOTE_CHARS_MAX)} characters.`
            : "Notes do not affect how the workflow runs."}
        </small>
      </div>
      <div className="sides">
        <DimensionField label="Width" value={note.width} onChange={(width) => set({ width })} />
        <DimensionField label="Height" value={note.height} onChange={(height) => set({ height })} />
      </div>
    </Panel>
  )
}

function DimensionField({
  label,
  value,
  onChange,
}: {
  label: string
  value: number
  onChange: (side: number) => void
}) {
  const id = useId()
  const [typed, setTyped] = useState<string>() // may be out of range while typing, such as the 2 of 200
  const fits = (text: string) => Number(text) >= NOTE_SIZE_LIMITS.min && Number(text) <= NOTE_SIZE_LIMITS.max
  const isWrong = typed !== undefined && !fits(typed)
  return (
    <div className="field">
      <label htmlFor={id}>{label}</label>
      <input
        id={id}
        type="number"
        {...NOTE_SIZE_LIMITS}
        value={typed ?? value}
        aria-invalid={isWrong}
        onChange={({ target }) => {
          setTyped(target.value)
          if (fits(target.value)) onChange(Math.round(Number(target.value)))
        }}
        onBlur={() => setTyped(undefined)}
      />
      {isWrong && (
        <small className="bad">
          Enter a number from {NOTE_SIZE_LIMITS.min} to {count(NOTE_SIZE_LIMITS.max)}.
        </small>
      )}
    </div>
  )
}
