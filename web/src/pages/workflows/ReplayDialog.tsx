/**
 * Shows the command that replays recorded executions against a changed workflow. The user runs it on the machine
 * that has the changed file.
 */

import { useState } from "react"
import { shellQuote } from "../../format"
import { CommandLine, Dialog } from "../../components/basics"
import { useSession } from "../../session"

export function ReplayDialog({ id, onClose }: { id: string; onClose: () => void }) {
  const { tenant } = useSession().who
  const [file, setFile] = useState("")
  const defaultFile = `${id}.json`
  const words = ["debug", "replay", "--workflow", id, "--last", "1000", "--with", file.trim() || defaultFile]
  const before = tenant === "default" ? "" : `THAIYYAL_TENANT=${shellQuote(tenant)} `
  return (
    <Dialog title="Replay recent executions" onClose={onClose} wide>
      <p>
        Run this command to see how a change would have affected the last 1,000 executions of {id}. It runs on
        your machine with recorded responses, and calls no external services.
      </p>
      <div className="field">
        <label htmlFor="changed">Changed workflow file</label>
        <input
          id="changed"
          value={file}
          placeholder={defaultFile}
          onChange={(event) => setFile(event.target.value)}
        />
      </div>
      <CommandLine
        text={`${before}thaiyyal-node ${[...words, "--node", location.origin].map(shellQuote).join(" ")}`}
      />
      <p className="hint">
        For Python steps, add <code>--load MODULE</code>. The exit status is 1 if any execution differs.
      </p>
    </Dialog>
  )
}
