/** Stops late content (values, validation messages, run results) from pushing the focused field out of view. */

const FIELD_SELECTOR = "input, textarea, [contenteditable=true]"

/** Keep the panel's focused field visible until the user scrolls. Return a cleanup function. */
export function keepFocusedFieldVisible(panel: HTMLElement): () => void {
  let visibleRatio = 0
  let scrolledTo: number | undefined
  const observer = new IntersectionObserver(
    (entries) => {
      const { target, intersectionRatio } = entries.at(-1)!
      const isPushed = intersectionRatio < visibleRatio || !intersectionRatio
      visibleRatio = intersectionRatio
      const scrollTop = () => panel.scrollTop + (target.closest(".step-settings")?.scrollTop ?? 0)
      if (scrolledTo !== undefined && scrolledTo !== scrollTop()) return
      if (isPushed && target === document.activeElement) target.scrollIntoView({ block: "nearest" })
      scrolledTo = scrollTop()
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
