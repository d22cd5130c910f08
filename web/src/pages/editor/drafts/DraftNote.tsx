/** Beside the title: that the drawing is not saved, where its draft is kept, and who else has one. */

import { Cloud, HardDrive, TriangleAlert, Users } from "lucide-react"
import { memo, useState, useSyncExternalStore } from "react"
import type { Listing } from "../../../drafts/courier"
import { useDrafts } from "../../../drafts/desk"
import { DiscardDialog, DraftList } from "../../../drafts/DraftList"
import { several } from "../../../format"
import { useQuery } from "../../../live"
import { Dialog } from "../../../parts/basics"
import { href } from "../../../route"
import { nameOf } from "../../../session"
import type { Keeper, Surprise } from "./keeper"
import { NEW } from "./opening"
import { OthersDialog } from "./OthersDialog"
import "./drafts.css"

const OTHERS_GAP_MS = 3000

const SURPRISES: Record<Surprise, string> = {
  split: "This draft was also changed in another tab or at another machine. Both are kept, as two drafts.",
  ended:
    "This draft was saved or discarded in another tab or at another machine. A change here begins a new one.",
}

interface Where {
  icon: typeof Cloud
  brief: string
  sentence: string
  /** What somebody should know without asking. */
  trouble?: string
}

function whereIs({ id, desk: { shelf, courier } }: Keeper): Where {
  const [isHere, isThere, why] = [shelf.isStored(id), shelf.isSent(id), courier.trouble(id)]
  const notHere = "This browser does not keep the draft: its storage is full, or forbidden."
  const notThere = why && `The cluster does not have the draft: ${why}`
  if (isThere)
    return {
      icon: Cloud,
      brief: "kept at the cluster",
      sentence: `The draft is kept at the cluster${isHere ? " and in this browser" : ""}: you find it on every machine.`,
      trouble: isHere ? undefined : `${notHere} The cluster gets each change after some seconds.`,
    }
  if (isHere)
    return {
      icon: HardDrive,
      brief: "kept in this browser",
      sentence: `The draft is kept in this browser${courier.isOn && !why ? ", and at the cluster in a moment" : ""}.`,
      trouble: notThere,
    }
  return {
    icon: TriangleAlert,
    brief: "in this tab alone",
    sentence: "The last changes are in this tab alone.",
    trouble:
      courier.isOn && !why
        ? `${notHere} The cluster gets each change after some seconds.`
        : `${notHere} ${notThere ?? ""} Download it before you close this tab.`,
  }
}

/** It is not drawn anew with each move on the canvas. */
export const DraftNote = memo(function DraftNote({ keeper }: { keeper: Keeper }) {
  useSyncExternalStore(keeper.subscribe, () => `${keeper.id} ${keeper.isDraft} ${keeper.surprise}`)
  const { desk, isDraft, surprise, story } = keeper
  const id = story.base?.id
  const [dialog, setDialog] = useState<"drafts" | "others" | "discard">()
  const close = () => setDialog(undefined)
  const mine = useDrafts(desk).filter((one) => one.id !== keeper.id && one.workflow_id === (id ?? null))
  const { data } = useQuery<Listing>(
    id && desk.courier.isOn ? `/v1/drafts?${new URLSearchParams({ workflow: id })}` : null,
    { gap_ms: OTHERS_GAP_MS },
  )
  const others = data?.drafts.filter((one) => !one.mine) ?? []
  const names = [...new Set(others.map(({ by }) => nameOf(by)))]
  const where = isDraft ? whereIs(keeper) : undefined
  const trouble = [surprise && SURPRISES[surprise], where?.trouble].filter(Boolean).join(" ")
  return (
    <>
      {where && (
        <span className="draft-note">
          <em>not saved</em>
          <button className="link where" title={where.sentence} onClick={() => setDialog("drafts")}>
            <where.icon size={13} aria-hidden="true" /> {where.brief}
          </button>
          <button className="link" onClick={() => setDialog("discard")}>
            discard
          </button>
        </span>
      )}
      {mine.length > 0 && (
        <button className="link" onClick={() => setDialog("drafts")}>
          {several(mine.length, isDraft ? "other draft" : "draft")}
        </button>
      )}
      {names.length > 0 && (
        <button className="link draft-others" onClick={() => setDialog("others")}>
          <Users size={13} aria-hidden="true" /> {names.slice(0, 2).join(", ")}
          {names.length > 2 && ` and ${names.length - 2} more`}{" "}
          {names.length > 1 ? "have drafts" : "has a draft"}
        </button>
      )}
      <small className="draft-trouble wait" aria-live="polite">
        {trouble}
      </small>
      {dialog === "drafts" && (
        <Dialog title={id ? `Your drafts of ${id}` : "Your drafts of new workflows"} onClose={close}>
          {where && (
            <p>
              {where.sentence} {where.trouble} It stays until you save or discard it, or for 30 days after its
              last change.
            </p>
          )}
          {mine.length > 0 && <DraftList desk={desk} drafts={mine} />}
          {isDraft && (
            <footer>
              <a className="button" href={href(id ? ["editor", id] : ["editor"], { draft: NEW })}>
                Keep it, and begin another
              </a>
            </footer>
          )}
        </Dialog>
      )}
      {dialog === "others" && id && <OthersDialog id={id} drafts={others} onClose={close} />}
      {dialog === "discard" && (
        <DiscardDialog title={id ?? "this new workflow"} onDiscard={() => keeper.end()} onClose={close} />
      )}
    </>
  )
})
