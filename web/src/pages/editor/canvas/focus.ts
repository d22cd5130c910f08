/** Moves the keyboard focus after an action, to an element that may not be rendered yet. */

const FIELD_SELECTOR =
  "input:not([type=hidden], [hidden], :disabled), textarea, select, [contenteditable=true]"
const FRAMES_MAX = 20

let latestRequest = 0

/** Focus an element, retrying for a few frames because it may be replaced. Stop if the user focuses another field. */
function focusSoon(find: () => HTMLElement | null | undefined, otherwise?: () => void) {
  const request = ++latestRequest
  const before = document.activeElement
  let focused: HTMLElement | null | undefined
  const attempt = (frames: number) => {
    const active = document.activeElement
    const hasUserMovedFocus =
      frames > 0 && active !== before && active !== document.body && active !== focused
    if (request !== latestRequest || (hasUserMovedFocus && (focused || active?.matches(FIELD_SELECTOR))))
      return
    if (!focused?.isConnected) {
      focused = find()
      focused?.focus({ preventScroll: !!focused.closest(".react-flow") })
    }
    if (frames < FRAMES_MAX) requestAnimationFrame(() => attempt(frames + 1))
    else if (!focused) otherwise?.()
  }
  requestAnimationFrame(() => attempt(0))
}

const inPanel = (selector: string) => [
  ...document.querySelectorAll<HTMLElement>(`.editor .panel ${selector}`),
]

/** Focus the first setting of the selection, or the ID field of a step that has no settings. */
export function focusFirstField() {
  const isSetting = (field: HTMLElement) =>
    !field.matches("#step-id, #step-type") && !field.closest("details") && field.checkVisibility()
  const first = () => {
    const fields = inPanel(`:is(${FIELD_SELECTOR})`).filter(isSetting)
    const type = document.getElementById("step-type") // the settings follow this field
    const isAfterType = (field: HTMLElement) =>
      !type || type.compareDocumentPosition(field) & Node.DOCUMENT_POSITION_FOLLOWING
    return fields.find(isAfterType) ?? fields[0]
  }
  focusSoon(first, () => inPanel(":is(#step-id, button)")[0]?.focus())
}

/** Focus the selected step or note, or else the canvas's tab stop. */
export const focusCanvas = () =>
  focusSoon(
    () =>
      document.querySelector<HTMLElement>('.editor .react-flow__node[tabindex="0"].selected') ??
      document.querySelector<HTMLElement>('.editor .react-flow__node[tabindex="0"]'),
  )

/** Focus a step or note immediately, so that it gets the next key. A culled one is focused once it is laid out. */
export function focusCanvasItem(id: string) {
  const find = () => {
    const found = document.querySelector<HTMLElement>(
      `.editor .react-flow__node[data-id="${CSS.escape(id)}"]`,
    )
    return found?.checkVisibility() ? found : undefined
  }
  const found = find()
  if (!found) return focusSoon(find)
  latestRequest++
  found.focus({ preventScroll: true })
}
