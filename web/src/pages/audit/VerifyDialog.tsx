/** Verifies the whole audit log. A node checks the hash chain while it exports the log, and signs only a sound one. */

import { useEffect, useState } from "react"
import { apiFetch, Problem } from "../../api"
import { CommandLine, Dialog, ProblemNote } from "../../components/basics"
import { count, pluralize } from "../../format"

interface Progress {
  records: number
  /** The numbers of the signed chain heads. A complete export starts and ends with one. */
  heads: number[]
  isDone?: boolean
  otherPartitions?: string | null
}

const INTERRUPTED =
  "The verification stopped before the end of the log. Either a record was altered, or the connection was lost"

/** Read the export without retaining it, and report the progress. */
async function verify(signal: AbortSignal, report: (progress: Progress) => void) {
  const response = await apiFetch("/v1/audit:export", { signal })
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader()
  const heads: number[] = []
  let [records, rest] = [0, ""]
  for (;;) {
    const { value } = await reader.read().catch(() => ({ value: undefined }))
    if (value === undefined) break
    const lines = (rest + value).split("\n")
    rest = lines.pop()!
    for (const line of lines)
      if (line.startsWith('{"seal"')) heads.push(JSON.parse(line).seal.head.number)
      else records++
    report({ records, heads })
  }
  if (heads.length < 2 || heads.at(-1) !== heads[0] + records) throw new Problem(0, "page", INTERRUPTED)
  report({
    records,
    heads,
    isDone: true,
    otherPartitions: response.headers.get("X-Thaiyyal-Other-Partitions"),
  })
}

export function VerifyDialog({ onClose }: { onClose: () => void }) {
  const [{ records, heads, isDone, otherPartitions }, setProgress] = useState<Progress>({
    records: 0,
    heads: [],
  })
  const [problem, setProblem] = useState<Problem>()
  useEffect(() => {
    const stop = new AbortController()
    verify(stop.signal, setProgress).catch((error) => stop.signal.aborted || setProblem(error))
    return () => stop.abort()
  }, [])
  return (
    <Dialog title="Verify the audit log" onClose={onClose}>
      <div className="audit-verify">
        <ProblemNote problem={problem} />
        {!problem && (
          <p className="note" role="status">
            {isDone ? (
              <>
                <strong>The log is intact.</strong> The cluster checked the hash chain of{" "}
                {pluralize(records, "record")}.
                {heads[0] > 0 && ` Records 1 to ${count(heads[0])} are no longer available.`}
                {otherPartitions &&
                  ` These partitions have their own logs, which were not checked: ${otherPartitions}.`}
              </>
            ) : (
              `Verifying… ${pluralize(records, "record")} checked`
            )}
          </p>
        )}
        <p>
          To verify the log and its signatures without trusting the cluster, export it and check the file:
        </p>
        <CommandLine text="thaiyyal-node audit export audit.jsonl" />
        <CommandLine text="thaiyyal-node audit verify audit.jsonl --ca ca.crt" />
      </div>
    </Dialog>
  )
}
