/** *Show*: opens the masks of one page, or of a part of it, until that is left. */

import { Eye, EyeOff } from "lucide-react"
import { createContext, type ReactNode, use, useCallback, useMemo, useState } from "react"
import { Dialog } from "../parts/basics"
import { Form } from "../parts/Form"
import { TextField } from "../parts/SimpleFields"
import { useSession } from "../session"
import { classNamed, learnClasses, mayOpen, useClasses } from "./classes"
import { ClassTags } from "./Masked"
import type { Mask } from "./masks"
import { Reader } from "./reader"

/** As the audit log has it. */
const REASON_MAX = 200

const Current = createContext(new Reader())
const Seen = createContext({ masks: [] as Mask[], show: (_reason: string | undefined) => {} })

/** That of the `Showing` around it; elsewhere one that opens nothing. */
export const useReader = () => use(Current)

/** Closes what *Show* has opened. */
export function useHide() {
  const { show } = use(Seen)
  return () => show(undefined)
}

export function Showing({ children }: { children: ReactNode }) {
  const { person } = useSession().who
  const [outer, outerSeen] = [use(Current), use(Seen)]
  const [given, setGiven] = useState<{ person: string; reason: string | undefined }>()
  const [masks, setMasks] = useState<Mask[]>([])
  const note = useCallback((found: Mask[]) => {
    setMasks((before) => {
      const all = new Map([...before, ...found].map((mask) => [mask.text, mask]))
      return all.size > before.length ? [...all.values()] : before
    })
  }, [])
  const reason = given?.person === person ? given.reason : undefined // the page stays when somebody else logs in
  const reader = useMemo(() => new Reader(reason, note), [reason, note])
  const seen = useMemo(
    () => ({ masks, show: (reason?: string) => setGiven({ person, reason }) }),
    [masks, person],
  )
  return (
    <Current value={outer.isOpen ? outer : reader}>
      <Seen value={outer.isOpen ? outerSeen : seen}>{children}</Seen>
    </Current>
  )
}

/** There only where it would open something. `all`: what a list is of, for a button that opens the whole list. */
export function ShowButton({ all }: { all?: string }) {
  const { masks, show } = use(Seen)
  const { isOpen, reason } = useReader()
  const [isAsking, setAsking] = useState(false)
  useClasses(masks.length > 0)
  const classes = [...new Set(masks.filter(mayOpen).flatMap((mask) => mask.classes))].sort()
  const isOwed = masks.some(({ why }) => why === "reason needed")
  const isShown = isOpen && !(isOwed && !reason)
  if (!classes.length && !isOpen) return null
  const Icon = isShown ? EyeOff : Eye
  const ask = () => {
    void learnClasses({ isDue: true })
    setAsking(true)
  }
  return (
    <>
      <button
        type="button"
        title={`Values of the class ${classes.join(", ")}`}
        onClick={() => (isShown ? show(undefined) : ask())}
      >
        <Icon size={14} aria-hidden="true" /> {isShown ? "Hide" : all ? "Show values…" : "Show…"}
      </button>
      {isAsking && (
        <ShowDialog all={all} classes={classes} isOwed={isOwed} onClose={() => setAsking(false)} />
      )}
    </>
  )
}

function ShowDialog({
  all,
  classes,
  isOwed,
  onClose,
}: {
  all: string | undefined
  classes: string[]
  isOwed: boolean
  onClose: () => void
}) {
  const { show } = use(Seen)
  const [reason, setReason] = useState("")
  const work = async () => {
    show(reason.trim())
    onClose()
    return ""
  }
  return (
    <Dialog title="Show masked values" onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <p>
          You see <ClassTags classes={classes} /> here until you leave the page. It is recorded that you did
          {all && `, for each of the ${all} in this list that has a mask`}.
        </p>
        <ReasonField classes={classes} isOwed={isOwed} reason={reason} onText={setReason} />
        <footer>
          <button className="primary">Show</button>
        </footer>
      </Form>
    </Dialog>
  )
}

interface ReasonProps {
  classes: string[]
  /** The node has asked for one. */
  isOwed?: boolean
  reason: string
  onText: (reason: string) => void
}

export function ReasonField({ classes, isOwed = false, reason, onText }: ReasonProps) {
  useClasses()
  const strict = classes.filter((name) => classNamed(name)?.needs_reason)
  const need = strict.length ? `Needed for ${strict.join(", ")}` : isOwed ? "Needed" : ""
  return (
    <TextField
      label="Reason"
      value={reason}
      onText={onText}
      required={!!need}
      pattern=".*\S.*"
      maxLength={REASON_MAX}
      placeholder="ticket 4711"
      hint={`${need || "Optional"}. It is kept, so do not name the person.`}
    />
  )
}
