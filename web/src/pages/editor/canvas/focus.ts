/** Where the keys go after something was done. What is to get them is drawn a moment later. */

const FIELD_SELECTOR =
  "input:not([type=hidden], [hidden], :disabled), textarea, select, [contenteditable=true]"
const FRAMES_MAX = 20

let latestRequest = 0

/** For some frames: what has got the focus may still be replaced. Who has gone on to another field is left there. */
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

/** The first setting of what is chosen; of a step without any, its id. */
export function focusFirstField() {
  const isSetting = (field: HTMLElement) =>
    !field.matches("#step-id, #step-type") && !field.closest("details") && field.checkVisibility()
  const first = () => {
    const fields = inPanel(`:is(${FIELD_SELECTOR})`).filter(isSetting)
    const type = document.getElementById("step-type") // settings stand behind it
    const isAfterType = (field: HTMLElement) =>
      !type || type.compareDocumentPosition(field) & Node.DOCUMENT_POSITION_FOLLOWING
    return fields.find(isAfterType) ?? fields[0]
  }
  focusSoon(first, () => inPanel(":is(#step-id, button)")[0]?.focus())
}

/** The chosen step or note, or where Tab would come to. */
export const focusCanvas = () =>
  focusSoon(
    () =>
      document.querySelector<HTMLElement>('.editor .react-flow__node[tabindex="0"].selected') ??
      document.querySelector<HTMLElement>('.editor .react-flow__node[tabindex="0"]'),
  )

/** At once where it can be, for the next key; one that is far out of view is not laid out yet. */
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
