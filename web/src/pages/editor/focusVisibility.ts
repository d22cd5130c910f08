/** Values, findings and the result of a run come late, and take room above the field that somebody types in. */

const FIELD_SELECTOR = "input, textarea, [contenteditable=true]"

/** Keeps the field of this panel that has the focus in sight, until somebody scrolls. Gives what ends that. */
export function keepFocusedFieldVisible(panel: HTMLElement): () => void {
  let visibleRatio = 0 // how much of the field
  let scrolledTo: number | undefined
  const observer = new IntersectionObserver(
    (entries) => {
      const { target, intersectionRatio } = entries.at(-1)!
      const isPushed = intersectionRatio < visibleRatio || !intersectionRatio
      visibleRatio = intersectionRatio
      if (scrolledTo !== undefined && scrolledTo !== panel.scrollTop) return
      if (isPushed && target === document.activeElement) target.scrollIntoView({ block: "nearest" })
      scrolledTo = panel.scrollTop
    },
    { root: panel, threshold: [0, 1] },
  )
  const onFocus = ({ target }: FocusEvent) => {
    observer.disconnect()
    visibleRatio = 0
    scrolledTo = undefined
    if ((target as Element).matches(FIELD_SELECTOR)) observer.observe(target as Element)
  }
  panel.addEventListener("focusin", onFocus)
  return () => {
    panel.removeEventListener("focusin", onFocus)
    observer.disconnect()
  }
}
