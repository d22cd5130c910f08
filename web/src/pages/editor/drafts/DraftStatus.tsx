/** The status next to the title: whether there are unsaved changes, where they are stored, and who else has a draft. */

import { Cloud, HardDrive, TriangleAlert, Users } from "lucide-react"
import { memo, useState, useSyncExternalStore } from "react"
import type { DraftListing } from "../../../drafts/draftSync"
import { useDrafts } from "../../../drafts/userDrafts"
import { DiscardDialog, DraftList } from "../../../drafts/DraftList"
import { pluralize } from "../../../format"
import { useQuery } from "../../../live"
import { Dialog } from "../../../components/basics"
import { href } from "../../../route"
import { nameOf } from "../../../session"
import type { DraftSession, ExternalDraftChange } from "./draftSession"
import { NEW_DRAFT } from "./draftLookup"
import { OtherDraftsDialog } from "./OtherDraftsDialog"
import "./drafts.css"

const OTHERS_GAP_MS = 3000

const EXTERNAL_CHANGE_MESSAGES: Record<ExternalDraftChange, string> = {
  split: "This draft was also edited in another tab or on another device, so it was split into two drafts.",
  ended:
    "This draft was saved or discarded in another tab or on another device. Editing here starts a new draft.",
}

interface StorageStatus {
  icon: typeof Cloud
  brief: string
  sentence: string
  /** A warning that is shown without opening the dialog. */
  failure?: string
}

function describeStorage({ id, draftServices: { localStore, sync } }: DraftSession): StorageStatus {
  const [isLocal, isUploaded, uploadError] = [
    localStore.isStored(id),
    localStore.isSent(id),
    sync.failure(id),
  ]
  const localWarning = "This browser cannot store the draft because its storage is full or disabled."
  const clusterWarning = uploadError && `The draft is not synced to the cluster: ${uploadError}`
  if (isUploaded)
    return {
      icon: Cloud,
      brief: "Draft synced",
      sentence: `The draft is stored in the cluster${isLocal ? " and in this browser" : ""}, so you can open it on any device.`,
      failure: isLocal ? undefined : `${localWarning} Changes sync to the cluster after a few seconds.`,
    }
  if (isLocal)
    return {
      icon: HardDrive,
      brief: "Draft in this browser",
      sentence: `The draft is stored in this browser${sync.isOn && !uploadError ? " and will sync to the cluster shortly" : ""}.`,
      failure: clusterWarning,
    }
  return {
    icon: TriangleAlert,
    brief: "Draft in this tab only",
    sentence: "Your latest changes exist only in this tab.",
    failure:
      sync.isOn && !uploadError
        ? `${localWarning} Changes sync to the cluster after a few seconds.`
        : `${localWarning} ${clusterWarning ?? ""} Download the workflow before you close this tab.`,
  }
}

/** Memoized, so that it does not render again on every canvas change. */
export const DraftStatus = memo(function DraftNote({ draftSession }: { draftSession: DraftSession }) {
  useSyncExternalStore(
    draftSession.subscribe,
    () => `${draftSession.id} ${draftSession.isDraft} ${draftSession.externalChange}`,
  )
  const { draftServices, isDraft, externalChange, editHistory } = draftSession
  const id = editHistory.base?.id
  const [dialog, setDialog] = useState<"drafts" | "others" | "discard">()
  const close = () => setDialog(undefined)
  const mine = useDrafts(draftServices).filter(
    (one) => one.id !== draftSession.id && one.workflow_id === (id ?? null),
  )
  const { data } = useQuery<DraftListing>(
    id && draftServices.sync.isOn ? `/v1/drafts?${new URLSearchParams({ workflow: id })}` : null,
    { gap_ms: OTHERS_GAP_MS },
  )
  const others = data?.drafts.filter((one) => !one.mine) ?? []
  const names = [...new Set(others.map(({ by }) => nameOf(by)))]
  const where = isDraft ? describeStorage(draftSession) : undefined
  const failure = [externalChange && EXTERNAL_CHANGE_MESSAGES[externalChange], where?.failure]
    .filter(Boolean)
    .join(" ")
  return (
    <>
      {where && (
        <span className="draft-note">
          <em>Unsaved changes</em>
          <button className="link where" title={where.sentence} onClick={() => setDialog("drafts")}>
            <where.icon size={13} aria-hidden="true" /> {where.brief}
          </button>
          <button className="link" onClick={() => setDialog("discard")}>
            Discard
          </button>
        </span>
      )}
      {mine.length > 0 && (
        <button className="link" onClick={() => setDialog("drafts")}>
          {pluralize(mine.length, isDraft ? "other draft" : "draft")}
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
        {failure}
      </small>
      {dialog === "drafts" && (
        <Dialog title={id ? `Your drafts of ${id}` : "Your drafts of new workflows"} onClose={close}>
          {where && (
            <p>
              {where.sentence} {where.failure} A draft is deleted when you save or discard it, or 30 days
              after its last change.
            </p>
          )}
          {mine.length > 0 && <DraftList draftServices={draftServices} drafts={mine} />}
          {isDraft && (
            <footer>
              <a className="button" href={href(id ? ["editor", id] : ["editor"], { draft: NEW_DRAFT })}>
                Start another draft
              </a>
            </footer>
          )}
        </Dialog>
      )}
      {dialog === "others" && id && <OtherDraftsDialog id={id} drafts={others} onClose={close} />}
      {dialog === "discard" && (
        <DiscardDialog
          title={id ?? "this new workflow"}
          onDiscard={() => draftSession.end()}
          onClose={close}
        />
      )}
    </>
  )
})
