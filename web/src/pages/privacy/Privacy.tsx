/** The Privacy page: finds, exports and erases a data subject's data, and manages legal holds and data classes. */

import { Plus } from "lucide-react"
import { useState } from "react"
import { Tabs, Empty } from "../../components/basics"
import { go, useRoute } from "../../route"
import { useSession, usePermission } from "../../session"
import { DataClassDialog, DataClasses } from "./DataClasses"
import { SubjectSearch } from "./SubjectSearch"
import { LegalHoldDialog, LegalHolds } from "./LegalHolds"
import { SubjectRequests } from "./SubjectRequests"

const TABS = [
  ["find", "Search"],
  ["requests", "Requests"],
  ["holds", "Legal holds"],
  ["classes", "Data classes"],
] as const

export default function PrivacyPage() {
  const requestedTab = useRoute().query.get("tab")
  const { person } = useSession().who
  const mayManage = usePermission("data:manage")
  const tab = TABS.find(([name]) => name === requestedTab)?.[0] ?? "find"
  const [dialog, setDialog] = useState<"holds" | "classes">()
  const close = () => setDialog(undefined)
  return (
    <div className={`page privacy ${tab === "requests" || tab === "holds" ? "fixed" : ""}`}>
      <header className="top">
        <h1>Privacy</h1>
        {mayManage && (tab === "holds" || tab === "classes") && (
          <button className="primary" onClick={() => setDialog(tab)}>
            <Plus size={14} aria-hidden="true" /> Create {tab === "holds" ? "legal hold" : "data class"}…
          </button>
        )}
      </header>
      <Tabs
        tabs={TABS}
        chosen={tab}
        onChoose={(next) => go(["privacy"], { tab: next }, { replace: true })}
        label="Privacy sections"
      />
      {!mayManage && (tab === "find" || tab === "holds") && (
        <Empty
          title={`You do not have permission to ${tab === "find" ? "search personal data" : "view legal holds"}`}
        >
          Ask an admin for the <code>data:manage</code> permission.
        </Empty>
      )}
      {mayManage && tab === "find" && <SubjectSearch key={person} requester={person} />}
      {tab === "requests" && <SubjectRequests />}
      {mayManage && tab === "holds" && <LegalHolds onCreate={() => setDialog("holds")} />}
      {tab === "classes" && <DataClasses />}
      {dialog === "holds" && <LegalHoldDialog onClose={close} />}
      {dialog === "classes" && <DataClassDialog onClose={close} />}
    </div>
  )
}
