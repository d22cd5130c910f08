/** Registers the Audit page, which is loaded lazily. */

import { ScrollText } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."
import "./page.css"

export const page: Page = {
  place: 44,
  section: "Admin",
  title: "Audit",
  keywords: "audit log compliance",
  key: "a",
  icon: ScrollText,
  may: "audit:read",
}

const Audit = lazy(() => import("./Audit"))

export default () => (
  <Suspense>
    <Audit />
  </Suspense>
)
