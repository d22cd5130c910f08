/** The Show action, which reveals the masked values of a page or panel until the user leaves it. */

import { Eye, EyeOff } from "lucide-react"
import { createContext, type ReactNode, use, useCallback, useMemo, useState } from "react"
import { Dialog } from "../components/basics"
import { Form } from "../components/Form"
import { TextField } from "../components/fields/SimpleFields"
import { useSession } from "../session"
import { classNamed, loadDataClasses, mayReveal, useDataClasses } from "./dataClasses"
import { ClassTags } from "./Masked"
import type { Mask } from "./masks"
import { MaskedDataReader } from "./reader"

/** Matches the length limit of the audit log. */
const REASON_MAX = 200

const ReaderContext = createContext(new MaskedDataReader())
const RevealContext = createContext({ masks: [] as Mask[], show: (_reason: string | undefined) => {} })

/** Return the reader of the enclosing `RevealScope`. Outside a scope, the reader reveals nothing. */
export const useReader = () => use(ReaderContext)

/** Return a function that masks the revealed values again. */
export function useHide() {
  const { show } = use(RevealContext)
  return () => show(undefined)
}

export function RevealScope({ children }: { children: ReactNode }) {
  const { person } = useSession().who
  const [outer, outerSeen] = [use(ReaderContext), use(RevealContext)]
  const [given, setGiven] = useState<{ person: string; reason: string | undefined }>()
  const [masks, setMasks] = useState<Mask[]>([])
  const note = useCallback((found: Mask[]) => {
    setMasks((before) => {
      const all = new Map([...before, ...found].map((mask) => [mask.text, mask]))
      return all.size > before.length ? [...all.values()] : before
    })
  }, [])
  // The page stays mounted when another user logs in.
  const reason = given?.person === person ? given.reason : undefined
  const reader = useMemo(() => new MaskedDataReader(reason, note), [reason, note])
  const seen = useMemo(
    () => ({ masks, show: (reason?: string) => setGiven({ person, reason }) }),
    [masks, person],
  )
  return (
    <ReaderContext value={outer.isOpen ? outer : reader}>
      <RevealContext value={outer.isOpen ? outerSeen : seen}>{children}</RevealContext>
    </ReaderContext>
  )
}

/**
 * The Show button, rendered only if there is something to reveal. If it reveals a whole list, `all` names the list's
 * items.
 */
export function ShowButton({ all }: { all?: string }) {
  const { masks, show } = use(RevealContext)
  const { isOpen, reason } = useReader()
  const [isDialogOpen, setDialogOpen] = useState(false)
  useDataClasses(masks.length > 0)
  const classes = [...new Set(masks.filter(mayReveal).flatMap((mask) => mask.classes))].sort()
  const isReasonRequired = masks.some(({ why }) => why === "reason needed")
  const isShown = isOpen && !(isReasonRequired && !reason)
  if (!classes.length && !isOpen) return null
  const Icon = isShown ? EyeOff : Eye
  const openDialog = () => {
    void loadDataClasses({ isDue: true })
    setDialogOpen(true)
  }
  return (
    <>
      <button
        type="button"
        title={`Data classes: ${classes.join(", ")}`}
        onClick={() => (isShown ? show(undefined) : openDialog())}
      >
        <Icon size={14} aria-hidden="true" /> {isShown ? "Hide values" : "Show values…"}
      </button>
      {isDialogOpen && (
        <ShowDialog
          all={all}
          classes={classes}
          isReasonRequired={isReasonRequired}
          onClose={() => setDialogOpen(false)}
        />
      )}
    </>
  )
}

function ShowDialog({
  all,
  classes,
  isReasonRequired,
  onClose,
}: {
  all: string | undefined
  classes: string[]
  isReasonRequired: boolean
  onClose: () => void
}) {
  const { show } = use(RevealContext)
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
          Values classified as <ClassTags classes={classes} /> stay visible until you leave the page. Your
          access is recorded{all && ` for all ${all} in this list that have masked values`}.
        </p>
        <ReasonField
          classes={classes}
          isReasonRequired={isReasonRequired}
          reason={reason}
          onText={setReason}
        />
        <footer>
          <button className="primary">Show</button>
        </footer>
      </Form>
    </Dialog>
  )
}

interface ReasonProps {
  classes: string[]
  /** Whether the node requires a reason. */
  isReasonRequired?: boolean
  reason: string
  onText: (reason: string) => void
}

export function ReasonField({ classes, isReasonRequired = false, reason, onText }: ReasonProps) {
  useDataClasses()
  const strict = classes.filter((name) => classNamed(name)?.needs_reason)
  const need = strict.length ? `Required for ${strict.join(", ")}` : isReasonRequired ? "Required" : ""
  return (
    <TextField
      label="Reason"
      value={reason}
      onText={onText}
      required={!!need}
      pattern=".*\S.*"
      maxLength={REASON_MAX}
      placeholder="ticket 4711"
      hint={`${need || "Optional"}. The reason is stored, so do not include personal data.`}
    />
  )
}
