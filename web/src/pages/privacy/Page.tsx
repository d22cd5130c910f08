/** The Privacy page: finds, exports and erases a data subject's data, and manages legal holds and data classes. */

import { Plus, UserSearch } from "lucide-react"
import { useState } from "react"
import type { Page } from ".."
import { Tabs } from "../../components/basics"
import { go, useRoute } from "../../route"
import { useSession } from "../../session"
import { DataClassDialog, DataClasses } from "./DataClasses"
import { SubjectSearch } from "./SubjectSearch"
import { LegalHoldDialog, LegalHolds } from "./LegalHolds"
import { SubjectRequests } from "./SubjectRequests"
import "./page.css"

export const page: Page = {
  place: 43,
  section: "Admin",
  formerRoute: "people",
  title: "Privacy",
  keywords: "personal data PII GDPR erasure legal holds",
  key: "p",
  icon: UserSearch,
  may: "data:manage",
}

const TABS = [
  ["find", "Find"],
  ["requests", "Requests"],
  ["holds", "Holds"],
  ["classes", "Classes"],
] as const

export default function PrivacyPage() {
  const requestedTab = useRoute().query.get("tab")
  const { person } = useSession().who
  const tab = TABS.find(([name]) => name === requestedTab)?.[0] ?? "find"
  const [dialog, setDialog] = useState<"holds" | "classes">()
  const close = () => setDialog(undefined)
  return (
    <div className={`page people ${tab === "requests" || tab === "holds" ? "fixed" : ""}`}>
      <header className="top">
        <h1>People</h1>
        {(tab === "holds" || tab === "classes") && (
          <button className="primary" onClick={() => setDialog(tab)}>
            <Plus size={14} aria-hidden="true" /> New {tab === "holds" ? "hold" : "class"}…
          </button>
        )}
      </header>
      <Tabs
        tabs={TABS}
        chosen={tab}
        onChoose={(next) => go(["privacy"], { tab: next }, { replace: true })}
        label="Data about people"
      />
      {tab === "find" && <SubjectSearch key={person} requester={person} />}
      {tab === "requests" && <SubjectRequests />}
      {tab === "holds" && <LegalHolds />}
      {tab === "classes" && <DataClasses />}
      {dialog === "holds" && <LegalHoldDialog onClose={close} />}
      {dialog === "classes" && <DataClassDialog onClose={close} />}
    </div>
  )
}
