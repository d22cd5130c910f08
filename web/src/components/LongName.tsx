/** Shortens a name in the middle if it does not fit, because similar names often differ at the end. */

/** The longest name that fits into a step at every text size. */
const SHORT_NAME_MAX = 14
const END_LENGTH = 5
const GRAPHEMES = new Intl.Segmenter()

export function LongName({ name }: { name: string }) {
  const end = name.length > SHORT_NAME_MAX && [...GRAPHEMES.segment(name)].at(-END_LENGTH)?.index
  if (!end) return name
  return (
    <span className="long-name" title={name} dir="auto">
      <span>{name.slice(0, end)}</span>
      <span>{name.slice(end)}</span>
    </span>
  )
}
