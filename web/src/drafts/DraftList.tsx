/** Drafts to go on with, and the question before one is discarded. */

import { Trash2 } from "lucide-react"
import { useState } from "react"
import { ago, several } from "../format"
import { useNow } from "../live"
import { Dialog } from "../parts/basics"
import { type Desk, hrefOf, titleOf } from "./desk"
import type { Head } from "./shelf"
import "./list.css"

export function DraftList({ desk, drafts }: { desk: Desk; drafts: Head[] }) {
  const [asked, setAsked] = useState<Head>()
  const now = useNow(10_000)
  const isHereAlone = (id: string) => !!desk.shelf.head(id) && !desk.shelf.isSent(id)
  return (
    <>
      <ul className="drafts" aria-label="Your drafts">
        {drafts.map((draft) => (
          <li key={draft.id}>
            <a className="strong" href={hrefOf(draft)}>
              {titleOf(draft)}
            </a>
            <small>
              {draft.version && `from version ${draft.version}, `}
              {several(draft.steps_total, "step")}, changed {ago(draft.changed_at, now)}
              {isHereAlone(draft.id) && ", in this browser"}
            </small>
            <button
              className="icon quiet"
              aria-label={`Discard the draft of ${titleOf(draft)}`}
              title="Discard"
              onClick={() => setAsked(draft)}
            >
              <Trash2 size={13} />
            </button>
          </li>
        ))}
      </ul>
      {asked && (
        <DiscardDialog
          title={titleOf(asked)}
          onDiscard={() =>
            void desk.courier.end(asked.id, desk.shelf.head(asked.id) ? undefined : asked.revision)
          }
          onClose={() => setAsked(undefined)}
        />
      )}
    </>
  )
}

export function DiscardDialog(props: { title: string; onDiscard: () => void; onClose: () => void }) {
  return (
    <Dialog title="Discard this draft?" onClose={props.onClose}>
      <p>
        What you have drawn in <strong>{props.title}</strong> and not saved is gone then, on every machine.
        Saved versions stay.
      </p>
      <footer>
        <button onClick={props.onClose}>Keep it</button>
        <button
          className="danger"
          onClick={() => {
            props.onDiscard()
            props.onClose()
          }}
        >
          Discard it
        </button>
      </footer>
    </Dialog>
  )
}
