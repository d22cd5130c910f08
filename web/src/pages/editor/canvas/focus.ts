/** Where the keys go after something was done. What is to get them is drawn a moment later. */

const FIELD = "input:not([type=hidden], [hidden], :disabled), textarea, select, [contenteditable=true]"
const FRAMES_MAX = 20

let wanted = 0

/** For some frames: what has got the focus may still be replaced. Who has gone on to another field is left there. */
function focusSoon(find: () => HTMLElement | null | undefined, otherwise?: () => void) {
  const mine = ++wanted
  const before = document.activeElement
  let given: HTMLElement | null | undefined
  const look = (frames: number) => {
    const now = document.activeElement
    const hasGoneOn = frames > 0 && now !== before && now !== document.body && now !== given
    if (mine !== wanted || (hasGoneOn && (given || now?.matches(FIELD)))) return
    if (!given?.isConnected) {
      given = find()
      given?.focus({ preventScroll: !!given.closest(".react-flow") })
    }
    if (frames < FRAMES_MAX) requestAnimationFrame(() => look(frames + 1))
    else if (!given) otherwise?.()
  }
  requestAnimationFrame(() => look(0))
}

const inPanel = (selector: string) => [
  ...document.querySelectorAll<HTMLElement>(`.editor .panel ${selector}`),
]

/** The first setting of what is chosen; of a step without any, its id. */
export function focusFirstField() {
  const isSetting = (field: HTMLElement) =>
    !field.matches("#step-id, #step-type") && !field.closest("details") && field.checkVisibility()
  const first = () => {
    const fields = inPanel(`:is(${FIELD})`).filter(isSetting)
    const type = document.getElementById("step-type") // settings stand behind it
    const isBehind = (field: HTMLElement) =>
      !type || type.compareDocumentPosition(field) & Node.DOCUMENT_POSITION_FOLLOWING
    return fields.find(isBehind) ?? fields[0]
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
export function focusDrawn(id: string) {
  const find = () => {
    const found = document.querySelector<HTMLElement>(
      `.editor .react-flow__node[data-id="${CSS.escape(id)}"]`,
    )
    return found?.checkVisibility() ? found : undefined
  }
  const found = find()
  if (!found) return focusSoon(find)
  wanted++
  found.focus({ preventScroll: true })
}
