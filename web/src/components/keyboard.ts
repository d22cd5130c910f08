/** Detects typing in a field, during which a page's keyboard shortcuts must not fire. */

export function isTyping(event: Event) {
  const [target] = event.composedPath() // For a field in a shadow root, `event.target` is the host element.
  return (
    target instanceof HTMLElement &&
    (target.isContentEditable || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName))
  )
}
