/** Buttons that change something, and the dialog that confirms an irreversible change. */

import { type ComponentProps, type ReactNode, useEffect, useRef, useState } from "react"
import { Dialog, runWithToast } from "./basics"
import { Form } from "./Form"

/** Longer than the gap between the two clicks of a double click or a double tap. */
const SETTLE_MS = 500

interface DecisionButtonProps extends ComponentProps<"button"> {
  /** Identifies what the button decides, if that can change while the button stays in place. */
  subject?: string
  isBusy?: boolean
}

/**
 * A button that ignores the pointer just after it has appeared, or after its subject has changed. The second half of
 * a double click was aimed at whatever was there before.
 */
export function DecisionButton({ subject = "", isBusy = false, onClick, ...props }: DecisionButtonProps) {
  const [settled, setSettled] = useState<string>()
  useEffect(() => {
    const timer = setTimeout(() => setSettled(subject), SETTLE_MS)
    return () => clearTimeout(timer)
  }, [subject])
  const isNew = settled !== subject
  return (
    <button
      {...props}
      aria-disabled={isNew || isBusy || undefined}
      onClick={(event) => {
        const isPointer = event.detail > 0
        if (!isBusy && !(isNew && isPointer)) return onClick?.(event)
        event.preventDefault()
        event.stopPropagation()
      }}
    />
  )
}

export interface Confirmation {
  title: string
  /** The label of the confirming button. It names the action, as in "Remove node". */
  button: string
  /** Says what will happen, and whether it can be undone. */
  children: ReactNode
  /** The label of the other button, where "Cancel" would be ambiguous. */
  dismiss?: string
  /** Whether the action is harmless, so that its button is not red. */
  isSafe?: boolean
  wide?: boolean
}

interface ConfirmDialogProps extends Confirmation {
  /** Runs the action. Returns the text of a toast, or "" to leave the dialog open. Its error appears in the dialog. */
  work: () => Promise<string>
  onClose: () => void
  /** Called after the action, instead of `onClose`. */
  onDone?: () => void
  disabled?: boolean
}

/** The confirmation dialog of all pages. Its children may include form fields. */
export function ConfirmDialog({ title, button, dismiss = "Cancel", ...props }: ConfirmDialogProps) {
  const { children, isSafe, wide, work, onClose, onDone = onClose, disabled } = props
  return (
    <Dialog title={title} onClose={onClose} wide={wide}>
      <Form work={work} onDone={onDone}>
        {children}
        <footer>
          <button type="button" onClick={onClose}>
            {dismiss}
          </button>
          <DecisionButton className={isSafe ? "primary" : "danger"} subject={button} disabled={disabled}>
            {button}
          </DecisionButton>
        </footer>
      </Form>
    </Dialog>
  )
}

interface ActionButtonProps extends Omit<DecisionButtonProps, "onClick" | "isBusy"> {
  work: () => Promise<unknown>
  /** The text of the toast. It may be empty only without `confirm`. */
  done: string
  /** Required if the action cannot be undone. */
  confirm?: Confirmation
  /** Called after the action has succeeded. */
  onDone?: () => void
}

/** A button that runs an action once, however often it is clicked, and reports the outcome. */
export function ActionButton({ work, done, confirm, onDone, subject = "", ...props }: ActionButtonProps) {
  const [isConfirming, setConfirming] = useState(false)
  const [isBusy, setBusy] = useState(false)
  const [runs, setRuns] = useState(0)
  const run = async () => {
    setBusy(true)
    const isDone = await runWithToast(done, work)
    setBusy(false)
    setRuns(runs + 1)
    if (isDone) onDone?.()
  }
  return (
    <>
      <DecisionButton
        type="button"
        {...props}
        subject={`${subject} ${done} ${runs}`}
        isBusy={isBusy}
        onClick={(event) => {
          event.stopPropagation() // The button may be in a table row that opens on a click.
          if (confirm) setConfirming(true)
          else void run()
        }}
      />
      {confirm && isConfirming && (
        <ConfirmDialog
          {...confirm}
          work={async () => {
            await work()
            onDone?.()
            return done
          }}
          onClose={() => setConfirming(false)}
        />
      )}
    </>
  )
}

interface Prompt extends Confirmation {
  resolve: (isConfirmed: boolean) => void
}

let show = (prompt: Prompt) => prompt.resolve(false)

/** Show the confirmation dialog in the middle of an action, and return whether the user has confirmed. */
export const askToConfirm = (confirmation: Confirmation) =>
  new Promise<boolean>((resolve) => show({ ...confirmation, resolve }))

/** Shows the prompts of `askToConfirm`, one at a time. */
export function Confirmations() {
  const [[prompt], setPrompts] = useState<Prompt[]>([])
  const closed = useRef(0)
  useEffect(() => {
    show = (added) => setPrompts((before) => [...before, added])
  }, [])
  if (!prompt) return null
  const decide = (isConfirmed: boolean) => {
    closed.current += 1
    prompt.resolve(isConfirmed)
    setPrompts((before) => before.filter((each) => each !== prompt))
  }
  const confirm = async () => {
    decide(true)
    return ""
  }
  return <ConfirmDialog key={closed.current} {...prompt} work={confirm} onClose={() => decide(false)} />
}
