/** A text of the node: what it has between backticks is to be typed, or is a name. */
export const renderInlineCode = (text: string) =>
  text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))
