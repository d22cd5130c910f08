/** Values, findings and the result of a run come late, and take room above the field that somebody types in. */

const FIELD = "input, textarea, [contenteditable=true]"

/** Keeps the field of this panel that has the focus in sight, until somebody scrolls. Gives what ends that. */
export function keepInSight(panel: HTMLElement): () => void {
  let seen = 0 // how much of the field
  let scrolledTo: number | undefined
  const watcher = new IntersectionObserver(
    (entries) => {
      const { target, intersectionRatio } = entries.at(-1)!
      const isPushed = intersectionRatio < seen || !intersectionRatio
      seen = intersectionRatio
      if (scrolledTo !== undefined && scrolledTo !== panel.scrollTop) return
      if (isPushed && target === document.activeElement) target.scrollIntoView({ block: "nearest" })
      scrolledTo = panel.scrollTop
    },
    { root: panel, threshold: [0, 1] },
  )
  const onFocus = ({ target }: FocusEvent) => {
    watcher.disconnect()
    seen = 0
    scrolledTo = undefined
    if ((target as Element).matches(FIELD)) watcher.observe(target as Element)
  }
  panel.addEventListener("focusin", onFocus)
  return () => {
    panel.removeEventListener("focusin", onFocus)
    watcher.disconnect()
  }
}
