/** The list of a user's drafts, and the dialog that confirms discarding one. */

import { Trash2 } from "lucide-react"
import { useState } from "react"
import { ago, pluralize } from "../format"
import { useNow } from "../live"
import { ConfirmDialog } from "../components/Confirmation"
import { type DraftServices, draftHref, draftTitle } from "./userDrafts"
import type { DraftSummary } from "./localDraftStore"
import "./list.css"

export function DraftList({
  draftServices,
  drafts,
}: {
  draftServices: DraftServices
  drafts: DraftSummary[]
}) {
  const [draftToDiscard, setDraftToDiscard] = useState<DraftSummary>()
  const now = useNow(10_000)
  const isLocalOnly = (id: string) =>
    !!draftServices.localStore.head(id) && !draftServices.localStore.isSent(id)
  return (
    <>
      <ul className="drafts" aria-label="Your drafts">
        {drafts.map((draft) => (
          <li key={draft.id}>
            <a className="strong" href={draftHref(draft)}>
              {draftTitle(draft)}
            </a>
            <small>
              {draft.version && `based on version ${draft.version}, `}
              {pluralize(draft.steps_total, "step")}, changed {ago(draft.changed_at, now)}
              {isLocalOnly(draft.id) && ", only in this browser"}
            </small>
            <button
              className="icon quiet"
              aria-label={`Discard draft of ${draftTitle(draft)}`}
              title="Discard"
              onClick={() => setDraftToDiscard(draft)}
            >
              <Trash2 size={13} />
            </button>
          </li>
        ))}
      </ul>
      {draftToDiscard && (
        <DiscardDialog
          title={draftTitle(draftToDiscard)}
          onDiscard={() =>
            void draftServices.sync.end(
              draftToDiscard.id,
              draftServices.localStore.head(draftToDiscard.id) ? undefined : draftToDiscard.revision,
            )
          }
          onClose={() => setDraftToDiscard(undefined)}
        />
      )}
    </>
  )
}

export function DiscardDialog(props: { title: string; onDiscard: () => void; onClose: () => void }) {
  const discard = async () => {
    props.onDiscard()
    return "Draft discarded"
  }
  return (
    <ConfirmDialog title="Discard this draft?" button="Discard draft" work={discard} onClose={props.onClose}>
      <p>
        Your unsaved changes to <strong>{props.title}</strong> will be deleted on all devices. Saved versions
        are not affected.
      </p>
    </ConfirmDialog>
  )
}
