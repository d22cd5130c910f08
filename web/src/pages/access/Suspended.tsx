/** Labels a token or grant that a restore or recovery suspended, and lets an admin confirm it. */

import { apiPath, send } from "../../api"
import { ActionButton } from "../../components/Confirmation"

export function Suspended({ kind, id, name }: { kind: "tokens" | "grants"; id: string; name: string }) {
  return (
    <span className="suspended">
      <small
        className="bad"
        title="Suspended because the cluster was restored. Confirm only if it had not been revoked before the restore."
      >
        Suspended
      </small>
      <ActionButton
        className="link"
        aria-label={`Confirm ${name}`}
        work={() => send("POST", apiPath("access", kind, id, "confirm"))}
        done="Confirmed"
        confirm={{
          title: `Reactivate ${name}`,
          button: "Reactivate",
          isSafe: true,
          children: (
            <p>
              This access was suspended because the cluster was restored. It works again as soon as you
              reactivate it, so first check that nobody had revoked it before the restore.
            </p>
          ),
        }}
      >
        Confirm…
      </ActionButton>
    </span>
  )
}
