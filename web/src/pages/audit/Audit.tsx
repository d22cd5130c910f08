/** The Audit page: audit records, streams, the archive and compliance reports. */

import { useState } from "react"
import { usePolling, useQuery } from "../../live"
import { ProblemNote, StatusMark, Tabs } from "../../components/basics"
import { go, useRoute } from "../../route"
import { Archive, type AuditStatus, countProblems } from "./Archive"
import { AuditTime } from "./components"
import { RecordDialog } from "./RecordDialog"
import { Records } from "./Records"
import { Reports } from "./Reports"
import { type AuditStream, Streams } from "./Streams"
import { VerifyDialog } from "./VerifyDialog"

const POLL_MS = 3000

/** Poll `path` while the page is visible, because lag and failures change without any change in cluster state. */
function usePolled<T>(path: string) {
  const query = useQuery<T>(path, { live: false })
  usePolling(query.reload, POLL_MS)
  return query
}

const tabTitle = (title: string, isFailing: boolean) => (
  <>
    {title} {isFailing && <StatusMark status="failed" text={false} />}
  </>
)

export default function AuditPage() {
  const { query } = useRoute()
  const { data: status, error } = usePolled<AuditStatus>("/v1/audit/status")
  const streams = usePolled<{ streams: AuditStream[] }>("/v1/audit/streams")
  const [isVerifying, setVerifying] = useState(false)
  const tabs = [
    ["records", "Records"],
    ["streams", tabTitle("Streams", !!streams.data?.streams.some(({ state }) => state === "down"))],
    ["archive", tabTitle("Archive", !!status && countProblems(status) > 0)],
    ["reports", "Reports"],
  ] as const
  const tab = tabs.find(([name]) => name === query.get("tab"))?.[0] ?? "records"
  const record = /^[1-9]\d{0,14}$/.test(query.get("record") ?? "") && Number(query.get("record"))
  return (
    <div className={`page audit-page ${tab === "records" ? "fixed" : ""}`}>
      <header className="top">
        <h1>Audit</h1>
        {!!status?.outside_time && (
          <span className="hint">
            Last trusted timestamp: <AuditTime time={status.outside_time} />
          </span>
        )}
        <div className="actions">
          <button onClick={() => setVerifying(true)}>Verify log</button>
        </div>
      </header>
      {isVerifying && <VerifyDialog onClose={() => setVerifying(false)} />}
      <Tabs
        tabs={tabs}
        chosen={tab}
        onChoose={(next) => go(["audit"], { tab: next }, { replace: true })}
        label="Audit sections"
      />
      {tab === "records" && <Records gone={status?.gone ?? []} />}
      {tab === "streams" && <Streams {...streams} />}
      {tab === "archive" && <ProblemNote problem={error} />}
      {tab === "archive" && status && <Archive status={status} />}
      {tab === "reports" && <Reports />}
      {record && <RecordDialog key={record} number={record} status={status} />}
    </div>
  )
}
