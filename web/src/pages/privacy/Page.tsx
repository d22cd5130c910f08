/** Registers the Privacy page, which is loaded lazily. */

import { UserSearch } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."
import "./page.css"

export const page: Page = {
  place: 43,
  section: "Admin",
  title: "Privacy",
  keywords: "personal data PII GDPR erasure legal holds",
  key: "p",
  icon: UserSearch,
  may: "data:manage",
}

const Privacy = lazy(() => import("./Privacy"))

export default () => (
  <Suspense>
    <Privacy />
  </Suspense>
)
