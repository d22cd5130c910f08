/** A text of the node: what it has between backticks is to be typed, or is a name. */
export const coded = (text: string) =>
  text.split(/`([^`]+)`/).map((part, place) => (place % 2 ? <code key={place}>{part}</code> : part))
