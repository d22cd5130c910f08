/** Registers the Secrets page, which is loaded lazily. */

import { LockKeyhole } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 42,
  section: "Admin",
  title: "Secrets",
  keywords: "passwords API keys credentials vault",
  key: "v",
  icon: LockKeyhole,
  may: "workflows:write",
}

const Secrets = lazy(() => import("./Secrets"))

export default () => (
  <Suspense>
    <Secrets />
  </Suspense>
)
