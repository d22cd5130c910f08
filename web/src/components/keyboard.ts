/** Keys of a page are not for who writes in a field. */

export function isTyping(event: Event) {
  const [target] = event.composedPath() // of a field in a shadow root, the event's target is the box around it
  return (
    target instanceof HTMLElement &&
    (target.isContentEditable || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName))
  )
}
